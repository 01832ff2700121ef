import { AdminButton } from "../../actions/host";
import { useApi } from "../../api/queries";
import type { Member, Project } from "../../api/types";
import { Facts, Section, Title } from "../../components/layout";
import { Await } from "../../components/loading";
import { type Column, Table } from "../../components/table";
import { commas, link, queryString } from "../../format";
import {
  ROLES,
  changeProject,
  createProject,
  removeMember,
  removeProject,
  setMember,
} from "./project-actions";
import { QuotaUse, RESOURCES } from "./quota";

const COLUMNS: Column<Project>[] = [
  {
    title: "Project",
    value: (row) => row.name,
    cell: ({ name }) => <a href={link("projects", name)}>{name}</a>,
  },
  { title: "Members", value: (row) => row.members.length },
  ...RESOURCES.map((resource): Column<Project> => ({
    title: resource.title,
    descendingFirst: true,
    value: (row) => row.usage[resource.key],
    cell: (row) => <QuotaUse project={row} resource={resource} />,
  })),
];

const MEMBERS: Column<Member>[] = [
  { title: "User", value: (row) => row.user },
  { title: "Role", phone: "untitled", value: (row) => ROLES[row.role] },
];

export const Projects = () => (
  <>
    <Title text="Projects">
      <AdminButton action={createProject} isMain />
    </Title>
    <p className="quiet">
      The members of a project manage its instances themselves, within its quota.
    </p>
    <Await loaded={useApi("list_projects", {})}>
      {({ items }) => <Table name="Projects" rows={items} columns={COLUMNS} />}
    </Await>
  </>
);

export function ProjectPage({ name }: { name: string }) {
  const loaded = useApi("get_project", { path: { project_name: name } });
  return (
    <>
      <Title text={`Project ${name}`}>
        <a className="button" href={link("instances") + queryString({ project: name })}>
          Show its instances
        </a>
        {loaded.data && (
          <>
            <AdminButton action={changeProject(loaded.data)} />
            <AdminButton action={removeProject(name)} />
          </>
        )}
      </Title>
      <Await loaded={loaded}>
        {(project) => (
          <>
            <Facts
              facts={{
                Description: project.description,
                "Allowed images": commas(project.images) || "none",
                "Allowed networks": commas(project.networks) || "none",
                "Disk template": project.disk_template ?? "the cluster's default",
              }}
            />
            <Section title="Quota">
              <Facts
                facts={Object.fromEntries(
                  RESOURCES.map((resource) => [
                    resource.title,
                    <QuotaUse project={project} resource={resource} />,
                  ]),
                )}
              />
            </Section>
            <Section title="Members" controls={<AdminButton action={setMember(name)} />}>
              <Table
                name="Members"
                rows={project.members}
                columns={MEMBERS}
                controls={(member) => (
                  <>
                    <AdminButton action={setMember(name, member)} />
                    <AdminButton action={removeMember(name, member.user)} />
                  </>
                )}
              />
            </Section>
          </>
        )}
      </Await>
    </>
  );
}
