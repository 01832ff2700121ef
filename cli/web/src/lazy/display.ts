// @ts-expect-error The package has no types.
import RFB from "@novnc/novnc";
import type { Attach } from "../pages/console";

export const attach: Attach = (container, socket, { password, fail }) => {
  const viewer = new RFB(container, socket, { credentials: password ? { password } : {} });
  viewer.scaleViewport = true;
  viewer.background = "#000";
  viewer.addEventListener("connect", () => viewer.focus());
  viewer.addEventListener("securityfailure", () => fail("The display has refused the password."));
  viewer.addEventListener("credentialsrequired", () =>
    viewer.sendCredentials({ password: prompt("Password of the VNC display") ?? "" }),
  );
  const canvas = container.querySelector("canvas")!;
  Object.assign(canvas, { tabIndex: 0, role: "application", ariaLabel: "Screen of the guest" });
  return { detach: () => viewer.disconnect(), interrupt: () => viewer.sendCtrlAltDel() };
};
