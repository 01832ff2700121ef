import { action } from "../../actions/action";
import { useApi } from "../../api/queries";
import type { Member, Project, ProjectPatch, Role } from "../../api/types";
import { link } from "../../format";
import { FIELDS as Field } from "../../forms/fields";
import { useNames } from "../../forms/options";
import { RESOURCES } from "./quota";

export const ROLES: Record<Role, string> = {
  viewer: "Viewer: sees the instances",
  operator: "Operator: power and consoles",
  manager: "Manager: creates, changes and deletes",
};

export const createProject = action("create_project", {
  verb: "Create a project",
  title: "Create a project",
  Form: ({ Field }) => (
    <>
      <Field.Text name="name" label="Name" required wide />
      <Settings prefix="settings." />
    </>
  ),
  destination: ({ name }) => link("projects", name),
});

export const changeProject = ({
  name,
  description,
  images,
  networks,
  disk_template,
  quota,
}: Project) =>
  action("update_project", {
    verb: "Change",
    title: `Change the project ${name}`,
    path: { project_name: name },
    values: { description, images, networks, disk_template, quota },
    // A limit that is left out would stay, and null removes it.
    body: (values: ProjectPatch) => ({
      ...values,
      quota: Object.fromEntries(RESOURCES.map(({ key }) => [key, values.quota?.[key] ?? null])),
    }),
    Form: () => <Settings prefix="" />,
  });

function Settings({ prefix }: { prefix: string }) {
  const name = (key: keyof ProjectPatch) => prefix + key;
  const templates = useApi("get_cluster", {}).data?.disk_templates;
  return (
    <>
      <Field.Text name={name("description")} label="Description" cleared="" />
      <Field.Select
        name={name("disk_template")}
        label="Disk template"
        options={templates && [["", "The cluster's default"], ...templates]}
      />
      <Field.Checks
        name={name("images")}
        label="Allowed images"
        options={useNames("list_images")}
      />
      <Field.Checks
        name={name("networks")}
        label="Allowed networks"
        options={useNames("list_networks")}
      />
      <fieldset className="card fields narrow wide">
        <legend>Quota</legend>
        {RESOURCES.map(({ key, title, isSize }) => (
          <Field.Amount
            key={key}
            name={`${name("quota")}.${key}`}
            label={isSize ? `${title} in GiB` : title}
            inGib={isSize}
            placeholder="No limit"
          />
        ))}
      </fieldset>
    </>
  );
}

export const removeProject = (project_name: string) =>
  action("delete_project", {
    verb: "Remove",
    title: `Remove the project ${project_name}`,
    path: { project_name },
    warning: "Its members and its quota are forgotten. It must have no instances.",
    destination: () => link("projects"),
  });

export const setMember = (project_name: string, member?: Member) =>
  action("set_member", {
    verb: member ? "Change the role" : "Add a member",
    title: member ? `Change the role of ${member.user}` : `Add a member to ${project_name}`,
    body: ({ role }: Member) => ({ role }),
    path: ({ user }) => ({ project_name, user_name: user }),
    values: member,
    Form({ Field }) {
      const users = useNames("list_users");
      return (
        <>
          {!member && (
            <Field.Select
              name="user"
              label="User"
              options={users}
              hint={<a href={link("users")}>Add users</a>}
              wide
            />
          )}
          <Field.Select name="role" label="Role" options={Object.entries(ROLES)} wide />
        </>
      );
    },
  });

export const removeMember = (project_name: string, user_name: string) =>
  action("remove_member", {
    verb: "Remove",
    title: `Remove ${user_name} from ${project_name}`,
    path: { project_name, user_name },
  });
