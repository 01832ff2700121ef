import { ApiError } from "../api/client";

/** Finds the field that the gateway has refused. A pointer can also name an item or a group of it. */
export function fieldOf(form: HTMLFormElement | null, error: unknown) {
  if (!form || !(error instanceof ApiError) || !error.pointer) return undefined;
  const wrong = error.pointer.slice(1).replaceAll("/", ".");
  const fields = [...form.querySelectorAll<HTMLInputElement>("[name]")];
  const members = fields.filter(({ name }) => name.startsWith(`${wrong}.`));
  return (
    fields.find(({ name }) => `${wrong}.`.startsWith(`${name}.`)) ??
    (members.length === 1 ? members[0] : undefined)
  );
}

export function reveal(field: HTMLElement | null) {
  field?.closest("details")?.setAttribute("open", "");
  // The form may be hidden until React has rendered it again.
  requestAnimationFrame(() => {
    field?.focus();
    field?.scrollIntoView({ block: "center" });
  });
}
