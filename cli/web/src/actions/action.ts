// An action describes one change. The dialog leads through its form, its plan and its job.
import type { LucideIcon } from "lucide-react";
import type { ComponentType, ReactNode } from "react";
import type { DefaultValues, FieldValues, Path } from "react-hook-form";
import type { AnswerOf, BodyOf, OperationId, PathOf } from "../api/types";
import type { Transfer } from "../api/upload";
import type { Fields } from "../forms/fields";

/** The dialog hands the fields to a form, so pages load without the form library. */
export type FormProps<Values> = { Field: Fields<Path<Values>>; values: Partial<Values> };

type Description<Target, Body, Answer, Values> = {
  /** The label of the buttons, such as "Stop". */
  verb: string;
  Icon?: LucideIcon;
  title: string;
  /** A list repeats the request for each of its objects. */
  path?: Target | Target[] | ((values: NoInfer<Values>) => Target);
  values?: NoInfer<DefaultValues<Values>>;
  /** Fields that are named as in the body show the gateway's errors. */
  Form?: ComponentType<FormProps<NoInfer<Values>>>;
  /** By default, the values are the body. */
  body?: (values: Values) => Body;
  /** Leaves out the values that the user has not edited. */
  onlyChanges?: boolean;
  /** Replaces the JSON request. */
  transfer?: (values: Values, transfer: Transfer) => Promise<Answer>;
  /** Nothing is at stake, so there is no plan, and no dialog to wait in: a toast follows the job. */
  isRoutine?: boolean;
  /** What the plan cannot know, such as the downtime. */
  consequence?: string;
  warning?: string;
  /** What the user must type before data is destroyed. */
  confirmation?: string;
  /** Shown after a success. */
  outcome?: (values: NoInfer<Values>, answer: Answer) => ReactNode;
  /** The page that follows a success. */
  destination?: (values: NoInfer<Values>, answer: Answer) => string;
};

export type Action = Description<Record<string, string | number>, unknown, unknown, FieldValues> & {
  id: OperationId;
};

/** Checks a description against the types of its operation. */
export function action<Id extends OperationId, Values = BodyOf<Id>>(
  id: Id,
  description: Description<PathOf<Id>, BodyOf<Id>, AnswerOf<Id>, Values>,
): Action {
  return { id, ...description } as unknown as Action;
}
