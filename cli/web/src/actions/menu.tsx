import * as Menu from "@radix-ui/react-dropdown-menu";
import { useRef } from "react";
import type { Action } from "./action";
import { useOpenAction } from "./host";

export function ActionMenu({ actions }: { actions: (Action | false)[] }) {
  const open = useOpenAction();
  const trigger = useRef<HTMLButtonElement>(null);
  const available = actions.filter((action) => action !== false);
  if (!available.length) return null;

  return (
    <Menu.Root modal={false}>
      <Menu.Trigger ref={trigger} className="more">
        More
      </Menu.Trigger>
      <Menu.Content className="menu" align="end" sideOffset={4} collisionPadding={8}>
        {available.map((action) => (
          <Menu.Item
            key={action.verb}
            className={action.confirmation && "bad"}
            onSelect={() => open({ action, opener: trigger.current })}
          >
            {action.verb}
          </Menu.Item>
        ))}
      </Menu.Content>
    </Menu.Root>
  );
}
