// These inputs are uncontrolled, because their text differs from their value while the user types.
import type { ChangeEvent } from "react";
import { type FieldProps, useField } from "./field";

type Edit = ChangeEvent<HTMLInputElement | HTMLTextAreaElement>;
type TextProps = FieldProps & { placeholder?: string; rows?: number };

const VERBATIM = { autoCapitalize: "none", autoComplete: "off", spellCheck: false };

/** `cleared` is what the API takes to remove the value. */
export function Text(props: TextProps & { password?: "new" | "current"; cleared?: string }) {
  const { value, setValue, attributes, labeled } = useField<string>(props);
  const { rows, password, placeholder, cleared = null } = props;
  const onChange = ({ target }: Edit) =>
    setValue((rows || password ? target.value : target.value.trim()) || cleared);
  const shared = { ...attributes, ...VERBATIM, placeholder, defaultValue: value ?? "", onChange };

  if (rows) return labeled(<textarea {...shared} rows={rows} />);
  if (password)
    return labeled(<input {...shared} type="password" autoComplete={`${password}-password`} />);
  return labeled(<input {...shared} />);
}

/** With `inGib`, the user enters GiB and the value is in MiB. */
export function Amount(props: FieldProps & { placeholder?: string; inGib?: boolean }) {
  const { value, setValue, attributes, labeled } = useField<number>(props);
  const scale = props.inGib ? 1024 : 1;
  return labeled(
    <input
      {...attributes}
      type="number"
      min={0}
      step={props.inGib ? "any" : 1}
      placeholder={props.placeholder}
      defaultValue={value == null ? "" : Number((value / scale).toFixed(4))}
      onChange={({ target }) =>
        setValue(target.value ? Math.round(target.valueAsNumber * scale) : null)
      }
    />,
  );
}

/** With `rows`, each line is an item; otherwise each word is. */
export function List(props: TextProps) {
  const { value, setValue, attributes, labeled } = useField<string[]>(props);
  const { rows, placeholder } = props;
  const onChange = ({ target }: Edit) =>
    setValue(
      target.value
        .trim()
        .split(rows ? /\s*\n\s*/ : /[\s,]+/)
        .filter(Boolean),
    );
  const shared = {
    ...attributes,
    ...VERBATIM,
    placeholder,
    defaultValue: value?.join(rows ? "\n" : " "),
    onChange,
  };
  return labeled(rows ? <textarea {...shared} rows={rows} /> : <input {...shared} />);
}

export function FileInput(props: FieldProps) {
  const { setValue, attributes, labeled } = useField<File>(props);
  return labeled(
    <input
      {...attributes}
      type="file"
      onChange={({ target }) => setValue(target.files?.[0] ?? null)}
    />,
  );
}
