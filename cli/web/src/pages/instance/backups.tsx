import { ActionButton, AdminButton } from "../../actions/host";
import { useApi } from "../../api/queries";
import type { Backup, Instance } from "../../api/types";
import { Section } from "../../components/layout";
import { Await } from "../../components/loading";
import { type Column, Table } from "../../components/table";
import { commas } from "../../format";
import { allows } from "../../session";
import {
  backUp,
  deleteBackup,
  drill,
  restore,
  restoreAsNew,
  toggleProtection,
} from "../backups/actions";
import { BACKUP_COLUMNS } from "../backups/columns";
import { isRunning } from "../instances/power";

const COLUMNS: Column<Backup>[] = [
  ...BACKUP_COLUMNS,
  { title: "Repository", value: (backup) => backup.repository },
];

export function Backups({ instance }: { instance: Instance }) {
  const { name } = instance;
  const backups = useApi("list_instance_backups", { path: { instance_name: name } });
  const mayManage = allows(instance.right, "manage");
  const controls = (backup: Backup) => (
    <>
      {mayManage && <ActionButton action={restore(name, backup)} />}
      <AdminButton action={restoreAsNew(backup.instance ?? name, backup)} />
      <AdminButton action={toggleProtection(backup)} />
      {!backup.is_protected && <AdminButton action={deleteBackup(backup)} />}
    </>
  );
  return (
    <Section
      title="Backups"
      controls={
        <>
          <AdminButton action={backUp(name)} />
          {!!backups.data?.items.length && <AdminButton action={drill(name)} />}
        </>
      }
    >
      <Await loaded={backups}>
        {({ items, unreadable_repositories: unreadable }) => (
          <>
            {unreadable.length > 0 && (
              <p className="notice">
                These repositories cannot be read, and may have further backups:{" "}
                {commas(unreadable)}.
              </p>
            )}
            <Table name="Backups" rows={items} columns={COLUMNS} controls={controls} />
            {mayManage && items.length > 0 && isRunning(instance) && (
              <p className="quiet">Stop the instance before you restore its disks.</p>
            )}
          </>
        )}
      </Await>
    </Section>
  );
}
