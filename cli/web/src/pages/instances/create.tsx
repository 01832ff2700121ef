import { Plus } from "lucide-react";
import { type FormProps, action } from "../../actions/action";
import { useApi } from "../../api/queries";
import type { NewInstance } from "../../api/types";
import { link } from "../../format";
import type { Option } from "../../forms/choices";
import {
  isImage,
  optional,
  useIsos,
  useNetworks,
  useSystems,
  useTargetNodes,
} from "../../forms/options";
import { allows, useClusterRight } from "../../session";
import { RemainingQuota } from "../accounts/quota";
import { LoginFields } from "./login-fields";

type Values = NewInstance & { source: "os" | "iso" | "nothing" };

/** The name of a network has no spaces. */
const NO_INTERFACE = "no interface";

export const creation = (project?: string) =>
  action("create_instance", {
    verb: "Create",
    Icon: Plus,
    title: "Create an instance",
    values: {
      project,
      source: "os",
      vcpus: 1,
      memory_mib: 1024,
      disks: [{ size_mib: 10_240 }],
      start: true,
    },
    Form,
    body: toRequest,
    outcome: (values) => <NextStep {...values} />,
    destination: ({ name }) => link("instances", name),
  });

/** Drops the values of the fields that the user's choices have hidden. */
function toRequest({ source, os, login, cdrom, profile, ...rest }: Values): NewInstance {
  return {
    ...rest,
    ...(source === "os" && { os, login: isImage(os) ? login : undefined }),
    ...(source === "iso" && { cdrom, profile }),
    start: source !== "nothing" && rest.start,
    disks: rest.disk_template === "diskless" ? [] : rest.disks,
    secondary_node: rest.node && rest.secondary_node,
    interfaces: rest.interfaces?.filter(({ network }) => network !== NO_INTERFACE),
  };
}

function Form({ Field, values }: FormProps<Values>) {
  const isAdmin = useClusterRight("write");
  const projects = useApi("list_projects", {}).data?.items.filter(({ right }) =>
    allows(right, "manage"),
  );
  const projectNames = projects?.map(({ name }) => name);
  const project = projects?.find(({ name }) => name === values.project);
  const networks = useNetworks(values.project);
  const defaultLink: Option[] = isAdmin ? [[null, "The cluster's default bridge"]] : [];

  return (
    <>
      <Field.Text name="name" label="Name" placeholder="web1.example" required />
      <Field.Select
        name="project"
        label="Project"
        options={isAdmin ? optional("None", projectNames) : projectNames}
      />
      {project && <RemainingQuota project={project} />}
      <Installation Field={Field} values={values} />
      <div className="fields narrow wide">
        <Field.Amount name="vcpus" label="CPUs" required />
        <Field.Amount name="memory_mib" label="Memory in MiB" required />
        {values.disk_template !== "diskless" && (
          <Field.Amount name="disks.0.size_mib" label="Disk in GiB" inGib required />
        )}
      </div>
      <Field.Select
        name="interfaces.0.network"
        label="Network"
        wide
        options={networks && [...defaultLink, ...networks, [NO_INTERFACE, "None"]]}
      />
      {isAdmin && <Placement Field={Field} values={values} />}
      {values.source !== "nothing" && <Field.Check name="start" label="Start it" />}
    </>
  );
}

function Installation({ Field, values }: FormProps<Values>) {
  const { source, os, login, project } = values;
  const systems = useSystems(project);
  const isos = useIsos(project);
  const hasLogin = login?.password || login?.ssh_keys?.length || login?.user_data;

  return (
    <>
      <Field.Select
        name="source"
        label="Install from"
        options={[
          ["os", "An image"],
          ["iso", "An ISO"],
          ["nothing", "Nothing: leave the disk empty"],
        ]}
      />
      {source === "os" && <Field.Select name="os" label="Operating system" options={systems} />}
      {source === "os" && isImage(os) && (
        <>
          <LoginFields Field={Field} />
          {!hasLogin && (
            <p className="notice wide">
              Give a password or an SSH key: cloud images have no login of their own.
            </p>
          )}
        </>
      )}
      {source === "iso" && (
        <>
          <Field.Select
            name="cdrom"
            label="ISO"
            options={isos}
            hint={isos?.length === 0 && "An administrator can upload one under Images."}
          />
          <Field.Select
            name="profile"
            label="Virtual hardware"
            wide
            options={[
              ["linux", "For Linux"],
              ["windows", "For Windows"],
              [null, "The cluster's default"],
            ]}
          />
        </>
      )}
    </>
  );
}

function Placement({ Field, values }: FormProps<Values>) {
  const cluster = useApi("get_cluster", {}).data;
  const nodes = optional("Let Gantry choose", useTargetNodes());
  const isMirrored = (values.disk_template ?? cluster?.disk_templates[0]) === "drbd";
  return (
    <details className="wide">
      <summary>Placement, storage and tags</summary>
      <div className="fields">
        <Field.Select name="node" label="Node" options={nodes} />
        {values.node && (isMirrored || values.secondary_node) && (
          <Field.Select name="secondary_node" label="Secondary node" options={nodes} />
        )}
        <Field.Select
          name="disk_template"
          label="Storage"
          options={optional("The default", cluster?.disk_templates)}
        />
        <Field.Select name="hypervisor" label="Hypervisor" options={cluster?.hypervisors} />
        <Field.List name="tags" label="Tags" placeholder="Separated by spaces" />
      </div>
    </details>
  );
}

function NextStep({ name, source, start }: Values) {
  if (!start || source === "nothing") return null;
  const [page, text] =
    source === "iso"
      ? ["display", "Open the display to install"]
      : ["serial", "Open the console to log in"];
  return (
    <p>
      <a className="button main" href={link("instances", name, page)}>
        {text}
      </a>
    </p>
  );
}
