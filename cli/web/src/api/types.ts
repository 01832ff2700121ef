import type { ROUTES } from "../../generated/routes";
import type { operations } from "../../generated/schema";

export type * from "../../generated/schema";

export type OperationId = keyof typeof ROUTES;

type Json<T> = T extends { content: { "application/json": infer Content } } ? Content : undefined;
type Responses<Id extends OperationId> = operations[Id]["responses"];

export type PathOf<Id extends OperationId> = operations[Id]["parameters"]["path"];
export type BodyOf<Id extends OperationId> = NonNullable<Json<operations[Id]["requestBody"]>>;
export type AnswerOf<Id extends OperationId> = Json<
  Responses<Id>[keyof Responses<Id> & (200 | 202 | 204)]
>;
export type InputOf<Id extends OperationId> = Pick<
  operations[Id]["parameters"],
  "path" | "query"
> & { body?: BodyOf<Id> };
