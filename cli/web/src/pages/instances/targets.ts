import { count } from "../../format";

/** The names of the instances that an action applies to. */
export type Targets = string | string[];

export function describeTargets(targets: Targets): string {
  const names = [targets].flat();
  return names.length === 1 ? names[0] : count(names.length, "instance");
}

export const applyTo = (targets: Targets, verb: string, titleStart = verb) => ({
  verb,
  title: `${titleStart} ${describeTargets(targets)}`,
  path: [targets].flat().map((instance_name) => ({ instance_name })),
});
