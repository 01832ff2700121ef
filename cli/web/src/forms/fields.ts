import type { ComponentProps, FunctionComponent } from "react";
import { Check, Checks, Select } from "./choices";
import { Amount, FileInput, List, Text } from "./inputs";

export const FIELDS = { Text, Amount, List, File: FileInput, Select, Check, Checks };

/** The same components, which only accept the names of a form's values. */
export type Fields<Name> = {
  [Kind in keyof typeof FIELDS]: FunctionComponent<
    ComponentProps<(typeof FIELDS)[Kind]> & { name: Name }
  >;
};
