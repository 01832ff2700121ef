import { action } from "../../actions/action";
import { ActionButton } from "../../actions/host";
import type { Instance } from "../../api/types";
import { Facts, Section } from "../../components/layout";
import { mib } from "../../format";
import { useIsos } from "../../forms/options";
import { allows } from "../../session";
import { applyTo } from "../instances/targets";
import { Disks } from "./disks";
import { Interfaces } from "./interfaces";

export function Hardware({ instance }: { instance: Instance }) {
  const controls = allows(instance.right, "manage") && (
    <>
      <ActionButton action={resize(instance)} />
      {instance.hypervisor === "kvm" && <ActionButton action={changeCd(instance)} />}
    </>
  );
  return (
    <>
      <Section title="Machine" controls={controls}>
        <Facts
          facts={{
            CPUs: instance.vcpus,
            Memory: mib(instance.memory_mib),
            CD: instance.cdrom ?? "none",
            Hypervisor: instance.hypervisor,
          }}
        />
      </Section>
      <Disks instance={instance} />
      <Interfaces instance={instance} />
    </>
  );
}

const resize = ({ name, vcpus, memory_mib }: Instance) =>
  action("update_instance", {
    ...applyTo(name, "Resize", "Change the CPUs and memory of"),
    values: { vcpus, memory_mib },
    onlyChanges: true,
    Form: ({ Field }) => (
      <>
        <Field.Amount name="vcpus" label="CPUs" required />
        <Field.Amount name="memory_mib" label="Memory in MiB" required />
      </>
    ),
  });

const changeCd = ({ name, cdrom, project }: Instance) =>
  action("update_instance", {
    ...applyTo(name, "Change the CD", "Change the CD of"),
    values: { cdrom },
    Form({ Field }) {
      const isos = useIsos(project);
      return (
        <Field.Select
          name="cdrom"
          label="ISO"
          options={isos && [...isos, ["", "None: eject the CD"]]}
          wide
        />
      );
    },
  });
