import { useEffect } from "react";
import { type FieldProps, useField } from "./field";

/** A value, or a value with its text. Null leaves the field out of the request. */
export type Option = string | readonly [string | null, string];

/** `options` is undefined while they load. */
export function Select(props: FieldProps & { options: readonly Option[] | undefined }) {
  const { value, setValue, attributes, labeled } = useField<string>(props);
  const options = (props.options ?? []).map((option) =>
    typeof option === "string" ? ([option, option] as const) : option,
  );

  // The browser shows the first option if none matches, so the form must have that value too.
  useEffect(() => {
    if (options.length && !options.some(([option]) => option === value)) setValue(options[0][0]);
  });

  return labeled(
    <select
      {...attributes}
      required={!options.length}
      value={value ?? ""}
      onChange={({ target }) => setValue(options[target.selectedIndex][0])}
    >
      {options.map(([option, text]) => (
        <option key={option ?? ""} value={option ?? ""}>
          {text}
        </option>
      ))}
      {!options.length && (
        <option value="">{props.options ? "None is available" : "Loading…"}</option>
      )}
    </select>,
  );
}

export function Check(props: FieldProps) {
  const { value, setValue, attributes, notes } = useField<boolean>(props);
  return (
    <div className="field wide">
      <label className="check">
        <input
          {...attributes}
          type="checkbox"
          checked={!!value}
          onChange={({ target }) => setValue(target.checked)}
        />
        {props.label}
      </label>
      {notes}
    </div>
  );
}

/** The value lists the options in the order in which they were checked. */
export function Checks(
  props: FieldProps & { options: string[] | undefined; showsOrder?: boolean },
) {
  const { value, setValue, notes } = useField<string[]>(props);
  const chosen = value ?? [];
  const options = [...new Set([...(props.options ?? []), ...chosen])];
  const hasAll = chosen.length === options.length;
  const toggle = (option: string) =>
    setValue(
      chosen.includes(option) ? chosen.filter((other) => other !== option) : [...chosen, option],
    );

  return (
    <fieldset className="field wide">
      <legend>{props.label}</legend>
      <div className="row">
        {options.map((option) => (
          <label key={option} className="check">
            <input
              type="checkbox"
              name={props.name}
              checked={chosen.includes(option)}
              onChange={() => toggle(option)}
            />
            {option}
          </label>
        ))}
        {options.length > 2 && (
          <button
            type="button"
            onClick={() => setValue(hasAll ? [] : [...new Set([...chosen, ...options])])}
          >
            {hasAll ? "Select none" : "Select all"}
          </button>
        )}
        {!options.length && (
          <span className="quiet">{props.options ? "There are none." : "Loading…"}</span>
        )}
      </div>
      {props.showsOrder && chosen.length > 1 && <small>First {chosen.join(", then ")}.</small>}
      {notes}
    </fieldset>
  );
}
