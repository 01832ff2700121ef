import { AdminButton } from "../../actions/host";
import { ActionMenu } from "../../actions/menu";
import { reloadAll, useApi } from "../../api/queries";
import type { Backup, BackupResult, Repository } from "../../api/types";
import { Facts, Section, Title } from "../../components/layout";
import { Await } from "../../components/loading";
import { Badge } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { commas, count, dateTime, link } from "../../format";
import { useClusterRight } from "../../session";
import { deleteBackup, prune, restoreAsNew, toggleProtection } from "./actions";
import { BACKUP_COLUMNS } from "./columns";
import { addRepository, copy, removeRepository, schedule, verify } from "./repository-actions";

const DETAILS: Column<Repository>[] = [
  {
    title: "Location",
    phone: "untitled",
    cell: (row) => <span className="notes">{row.location}</span>,
  },
  {
    title: "Schedule",
    cell: (row) => (row.schedule ? `${row.schedule} (${row.time_zone})` : "none"),
  },
  { title: "Next run", cell: (row) => dateTime(row.next_run) },
  {
    title: "Keeps",
    cell: ({ keep }) =>
      commas(Object.entries(keep).map(([period, n]) => n > 0 && `${n} ${period}`)) || "all backups",
  },
  {
    title: "Verified",
    cell: (row) =>
      row.damaged_backups ? (
        <Badge tone="bad">{count(row.damaged_backups, "damaged backup")}</Badge>
      ) : (
        dateTime(row.last_verified) || "never"
      ),
  },
];

const COLUMNS: Column<Repository>[] = [
  { title: "Repository", cell: ({ name }) => <a href={link("backups", name)}>{name}</a> },
  { title: "Results", phone: "beside-name", cell: ({ name }) => <Summary repository={name} /> },
  ...DETAILS,
];

const RESULT_COLUMNS: Column<BackupResult>[] = [
  {
    title: "Instance",
    value: (row) => row.instance,
    cell: ({ instance }) => <a href={link("instances", instance, "backups")}>{instance}</a>,
  },
  { title: "Result", phone: "beside-name", cell: (row) => <Result {...row} /> },
  {
    title: "Last success",
    value: (row) => row.last_success,
    cell: (row) => dateTime(row.last_success) || "never",
  },
  {
    title: "Reason",
    phone: "untitled",
    cell: ({ failure }) =>
      failure && (
        <a className="notes" href={link("jobs", failure.job)}>
          {failure.reason}
        </a>
      ),
  },
];

export const Repositories = () => (
  <>
    <Title text="Backups">
      <AdminButton action={addRepository} isMain />
    </Title>
    <Await loaded={useApi("list_repositories", {})}>
      {({ items }) => (
        <Table
          name="Repositories"
          rows={items}
          columns={COLUMNS}
          empty="Backups need a repository: a shared directory or an S3 bucket. There is none yet."
        />
      )}
    </Await>
  </>
);

export function RepositoryPage({ name, instance }: { name: string; instance?: string }) {
  const repository = useApi("list_repositories", {}).data?.items.find((item) => item.name === name);
  const results = useApi("list_backup_results", { path: { repository_name: name } });
  const mayWrite = useClusterRight("write");
  const failedFirst = (a: BackupResult, b: BackupResult) => Number(!a.failure) - Number(!b.failure);
  return (
    <>
      <Title text={`Repository ${name}`}>
        {repository && mayWrite && (
          <>
            <AdminButton action={schedule(repository)} />
            <ActionMenu
              actions={[
                !!repository.copy_of && copy(name),
                verify(name),
                prune(name),
                removeRepository(name),
              ]}
            />
          </>
        )}
      </Title>
      {repository && (
        <Facts
          facts={{
            ...Object.fromEntries(DETAILS.map(({ title, cell }) => [title, cell?.(repository)])),
            Covers:
              repository.schedule &&
              !repository.copy_of &&
              (repository.tag ? `instances with the tag ${repository.tag}` : "all instances"),
            Drills: repository.drill_schedule,
            "Copy of": repository.copy_of,
            "Last copy": dateTime(repository.last_copied),
            "Object lock": repository.lock_days > 0 && count(repository.lock_days, "day"),
            "Read-only view as of": dateTime(repository.as_of),
          }}
        />
      )}
      {!instance && (
        <Section title="Results">
          <Await loaded={results}>
            {({ items }) => (
              <Table name="Results" rows={items.toSorted(failedFirst)} columns={RESULT_COLUMNS} />
            )}
          </Await>
        </Section>
      )}
      <Catalog repository={name} instance={instance} />
    </>
  );
}

function Summary({ repository }: { repository: string }) {
  const results = useApi("list_backup_results", { path: { repository_name: repository } }).data
    ?.items;
  if (!results?.length) return null;
  const nFailing = results.filter((result) => result.failure).length;
  if (nFailing)
    return (
      <Badge tone="bad">
        {nFailing} of {results.length} failing
      </Badge>
    );
  const nDone = results.filter((result) => result.last_success).length;
  return (
    <Badge tone={nDone === results.length ? "good" : "plain"}>
      {nDone} of {results.length} backed up
    </Badge>
  );
}

function Result({ failure, last_success }: BackupResult) {
  if (failure) return <Badge tone="bad">failed {count(failure.attempts, "time")}</Badge>;
  return last_success ? (
    <Badge tone="good">success</Badge>
  ) : (
    <Badge tone="plain">no backup yet</Badge>
  );
}

function Catalog({ repository, instance }: { repository: string; instance?: string }) {
  const backups = useApi("list_backups", {
    path: { repository_name: repository },
    query: { instance },
  });
  const owner: Column<Backup> = {
    title: "Instance",
    value: (row) => row.instance,
    cell: (row) =>
      row.instance ? (
        <a href={link("backups", repository, row.instance)}>{row.instance}</a>
      ) : (
        "unreadable"
      ),
  };
  const project: Column<Backup> = { title: "Project", value: (row) => row.project };
  const controls = (backup: Backup) => (
    <>
      {backup.instance && <AdminButton action={restoreAsNew(backup.instance, backup)} />}
      <AdminButton action={toggleProtection(backup)} />
      {!backup.is_protected && <AdminButton action={deleteBackup(backup)} />}
    </>
  );
  return (
    <Section
      title={instance ? `All backups of ${instance}` : "Latest backups"}
      controls={
        <>
          {instance && <a href={link("backups", repository)}>Show all instances</a>}
          <button onClick={reloadAll}>Refresh</button>
        </>
      }
    >
      <Await loaded={backups}>
        {({ items }) => (
          <Table
            name="Backups"
            rows={items}
            columns={instance ? [...BACKUP_COLUMNS, project] : [owner, project, ...BACKUP_COLUMNS]}
            controls={controls}
          />
        )}
      </Await>
    </Section>
  );
}
