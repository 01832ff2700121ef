import { type ReactNode, useEffect, useRef } from "react";

/** Takes the focus, so that a screen reader announces the new page. */
export function Title(props: { text: string; badge?: ReactNode; children?: ReactNode }) {
  const heading = useRef<HTMLHeadingElement>(null);

  useEffect(() => {
    document.title = `${props.text} · Gantry`;
    // Orca does not announce the new focus if the previously focused link is gone.
    const isLost = document.activeElement === document.body;
    document.getElementById("announcement")!.textContent = isLost ? `Page: ${props.text}` : "";
    heading.current?.focus();
  }, [props.text]);

  return (
    <div className="title">
      <div className="row">
        <h1 ref={heading} tabIndex={-1}>
          {props.text}
        </h1>
        {props.badge}
      </div>
      <div className="row">{props.children}</div>
    </div>
  );
}

export const Section = (props: { title: string; controls?: ReactNode; children: ReactNode }) => (
  <section className="section">
    <div className="title">
      <h2>{props.title}</h2>
      <div className="row">{props.controls}</div>
    </div>
    {props.children}
  </section>
);

/** Leaves out the facts that have no value. */
export const Facts = ({
  facts,
  asRows,
}: {
  facts: Record<string, ReactNode>;
  asRows?: boolean;
}) => (
  <dl className={asRows ? "card facts rows" : "card facts"}>
    {Object.entries(facts)
      .filter(([, value]) => value || value === 0)
      .map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
  </dl>
);

export const Empty = ({ children }: { children: ReactNode }) => (
  <p className="card quiet empty">{children}</p>
);
