// Searches pages and objects. The gateway searches the instances; all other lists are short.
import * as Dialog from "@radix-ui/react-dialog";
import { Command } from "cmdk";
import { useState } from "react";
import { useApi } from "../api/queries";
import { commas, link } from "../format";
import { type Section, useSections } from "../frame/sections";

type Result = { name: string; href: string; detail?: string };

const RESULTS_PER_KIND = 6;

/** By section: the operation that lists its objects, and whether each has a page of its own. */
const LISTS = [
  ["nodes", "list_nodes", true],
  ["groups", "list_groups", true],
  ["networks", "list_networks", true],
  ["images", "list_images", false],
  ["backups", "list_repositories", true],
  ["projects", "list_projects", true],
  ["users", "list_users", false],
] as const;

export function Palette({ onClose }: { onClose: () => void }) {
  const [typed, setTyped] = useState("");
  const sections = useSections();
  const search = typed.trim().toLowerCase();
  const matches = (name: string) => name.toLowerCase().includes(search);

  const instances = useApi(
    "list_instances",
    { query: { search, limit: RESULTS_PER_KIND } },
    { enabled: !!search },
  );
  const found: Record<string, Result[] | undefined> = {
    instances: instances.data?.items.map(({ name, node, addresses }) => ({
      name,
      href: link("instances", name),
      detail: commas([addresses[0], node]),
    })),
    jobs: /^\d+$/.test(search) ? [{ name: `Job ${search}`, href: link("jobs", search) }] : [],
  };
  for (const [id, operation, hasPages] of LISTS) {
    const { data } = useApi(operation, {}, { enabled: sections.some((known) => known.id === id) });
    found[id] = data?.items
      .filter(({ name }) => matches(name))
      .slice(0, RESULTS_PER_KIND)
      .map(({ name }) => ({ name, href: hasPages ? link(id, name) : link(id) }));
  }

  const item = ({ Icon }: Section, { name, href, detail }: Result) => (
    <Command.Item
      key={`${href} ${name}`}
      value={`${href} ${name}`}
      onSelect={() => {
        onClose();
        location.hash = href;
      }}
    >
      <Icon /> {name} <small>{detail}</small>
    </Command.Item>
  );
  const kinds = search ? sections.filter(({ id }) => found[id]?.length) : [];
  const pages = sections.filter(({ title }) => matches(title));

  // Results arrive after the keystroke, and Enter must not open those of an earlier one.
  const isOutdated = !!search && (instances.isPending || instances.isPlaceholderData);
  const firstResult = kinds.length ? found[kinds[0].id]![0] : undefined;
  const first = firstResult
    ? `${firstResult.href} ${firstResult.name}`
    : pages[0] && `${link(pages[0].id)} ${pages[0].title}`;
  const [chosen, setChosen] = useState({ first, value: first });

  return (
    <Dialog.Root open onOpenChange={onClose}>
      <Dialog.Portal>
        <Dialog.Overlay className="overlay top">
          <Dialog.Content className="dialog palette" aria-describedby={undefined}>
            <Dialog.Title className="unseen">Go to</Dialog.Title>
            <Command
              label="Name, address, tag or job number"
              shouldFilter={false}
              vimBindings={false}
              value={chosen.first === first ? chosen.value : first}
              onValueChange={(value) => setChosen({ first, value })}
              onKeyDown={(event) => event.key === "Enter" && isOutdated && event.preventDefault()}
            >
              <Command.Input
                placeholder="Name, address, tag or job number"
                value={typed}
                onValueChange={setTyped}
              />
              <Command.List tabIndex={0} aria-busy={isOutdated} hidden={!first}>
                {kinds.map((kind) => (
                  <Command.Group key={kind.id} heading={kind.title}>
                    {found[kind.id]!.map((result) => item(kind, result))}
                  </Command.Group>
                ))}
                {pages.length > 0 && (
                  <Command.Group heading="Pages">
                    {pages.map((page) => item(page, { name: page.title, href: link(page.id) }))}
                  </Command.Group>
                )}
              </Command.List>
              {!first && (
                <p className="quiet" role="status">
                  {instances.error?.message ?? (isOutdated ? "Searching…" : "Nothing matches.")}
                </p>
              )}
            </Command>
          </Dialog.Content>
        </Dialog.Overlay>
      </Dialog.Portal>
    </Dialog.Root>
  );
}
