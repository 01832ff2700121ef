import { capitalize, link } from "../format";
import type { Route } from "../routes";
import { useSections } from "./sections";

export function Breadcrumbs({ route: { parts } }: { route: Route }) {
  const section = useSections().find(({ id }) => id === parts[0]);
  const [, name, detail] = parts;
  const titles = [
    section?.title,
    name,
    parts[0] === "instances" && detail ? capitalize(detail) : detail,
  ];
  return (
    <nav className="breadcrumbs" aria-label="Breadcrumbs">
      <ol>
        {section?.heading && <li>{section.heading}</li>}
        {section &&
          parts.slice(0, titles.length).map((_, index) =>
            index === parts.length - 1 ? (
              <li key={index} aria-current="page">
                {titles[index]}
              </li>
            ) : (
              <li key={index}>
                <a href={link(...parts.slice(0, index + 1))}>{titles[index]}</a>
              </li>
            ),
          )}
      </ol>
    </nav>
  );
}
