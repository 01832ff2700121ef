import { action } from "../../actions/action";
import type { NewSilence, Silence } from "../../api/types";
import { commas } from "../../format";
import { optional, useNames } from "../../forms/options";

export const describeSilence = ({ node, instance, code }: Silence) =>
  commas([node && `node ${node}`, instance && `instance ${instance}`, code]) || "all problems";

export const startSilence = action("set_silence", {
  verb: "Start a silence",
  title: "Hold back notifications",
  body: ({ hours, ...rest }: NewSilence & { hours: number }) => ({
    ...rest,
    duration_s: hours * 3600,
  }),
  values: { hours: 2 },
  Form: ({ Field }) => (
    <>
      <Field.Amount name="hours" label="Hours" required />
      <Field.Select name="node" label="Node" options={optional("Any", useNames("list_nodes"))} />
      <Field.Text name="instance" label="Instance" placeholder="Any" />
      <Field.Text name="code" label="Code" placeholder="Any" hint="Such as ENODERPC." />
    </>
  ),
});

export function endSilence(silence: Silence) {
  const { node, instance, code } = silence;
  return action("set_silence", {
    verb: "End",
    title: `End the silence for ${describeSilence(silence)}`,
    values: { node, instance, code, duration_s: 0 },
  });
}
