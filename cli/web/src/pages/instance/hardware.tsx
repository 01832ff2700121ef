import { action } from "../../actions/action";
import { ActionButton } from "../../actions/host";
import type { Instance, Parameter } from "../../api/types";
import { Facts, Section } from "../../components/layout";
import { mib } from "../../format";
import { useIsos } from "../../forms/options";
import { allows } from "../../session";
import { applyTo } from "../instances/targets";
import { Disks } from "./disks";
import { Interfaces } from "./interfaces";
import { ParameterField, mayChange } from "./parameters";

/** The parameters that belong to the hardware, with their labels and what an empty value means. */
const MACHINE: Record<string, [string, string]> = {
  firmware: ["Firmware", ""],
  boot_order: ["Boot order", ""],
  cpu_type: ["CPU model", "the default"],
};

export function Hardware({ instance }: { instance: Instance }) {
  const machine = instance.all_hypervisor_parameters.filter(({ name }) => name in MACHINE);
  const controls = allows(instance.right, "manage") && (
    <>
      <ActionButton action={resize(instance)} />
      {instance.hypervisor === "kvm" && <ActionButton action={changeCd(instance)} />}
      {machine.length > 0 && <ActionButton action={changeMachine(instance, machine)} />}
    </>
  );
  return (
    <>
      <Section title="Machine" controls={controls}>
        <Facts
          facts={{
            CPUs: instance.vcpus,
            Memory: mib(instance.memory_mib),
            ...Object.fromEntries(
              machine.map(({ name, value }) => [MACHINE[name][0], value || MACHINE[name][1]]),
            ),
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

function changeMachine(instance: Instance, parameters: Parameter[]) {
  const editable = parameters.filter((parameter) => mayChange(instance, parameter));
  const current = Object.fromEntries(editable.map(({ name, value }) => [name, value]));
  return action("update_instance", {
    ...applyTo(instance.name, "Firmware and boot", "Change how to boot"),
    values: current,
    Form: ({ Field }) =>
      editable.map((parameter) => (
        <ParameterField
          key={parameter.name}
          Field={Field}
          parameter={parameter}
          label={MACHINE[parameter.name][0]}
        />
      )),
    body: (values: Record<string, string>) => ({
      hypervisor_parameters: Object.fromEntries(
        Object.entries(values).filter(([name, value]) => value !== current[name]),
      ),
    }),
  });
}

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
