import { type ReactNode, useId } from "react";
import { useController } from "react-hook-form";

export type FieldProps = {
  name: string;
  label: string;
  hint?: ReactNode;
  required?: boolean;
  wide?: boolean;
};

/** Connects a control to the form, and to its label, hint and error. */
export function useField<T>({ name, label, hint, required, wide }: FieldProps) {
  const id = useId();
  const { field, fieldState } = useController({ name });
  const error = fieldState.error?.message;

  const notes = (
    <div id={`${id}-notes`}>
      {error && (
        <small className="error" role="alert">
          {error}
        </small>
      )}
      {hint && <small>{hint}</small>}
    </div>
  );
  return {
    value: field.value as T | null | undefined,
    setValue: (value: T | null) => field.onChange(value),
    attributes: { id, name, required, "aria-invalid": !!error, "aria-describedby": `${id}-notes` },
    notes,
    labeled: (control: ReactNode) => (
      <div className={wide ? "field wide" : "field"}>
        <label htmlFor={id}>{label}</label>
        {control}
        {notes}
      </div>
    ),
  };
}
