import { useQuery } from "@tanstack/react-query";
import type { ReactNode } from "react";
import type { Loaded } from "../api/queries";

/** Shows what stands in backticks as code. */
export const WithCode = ({ text }: { text: string }) =>
  text
    .split(/`([^`]+)`/)
    .map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part));

export const Problem = ({ text }: { text?: string | null }) =>
  text ? (
    <p className="problem" role="alert">
      <WithCode text={text} />
    </p>
  ) : null;

export function Await<T>(props: { loaded: Loaded<T>; children: (value: T) => ReactNode }) {
  const { data, error } = props.loaded;
  const caveat = data ? "\nWhat follows may be out of date." : "";
  return (
    <>
      <Problem text={error && error.message + caveat} />
      {data ? props.children(data) : !error && <p className="quiet">Loading…</p>}
    </>
  );
}

/** React's `lazy` would show its fallback for at least 300 ms. */
export function useModule<T>(name: string, load: () => Promise<T>): Loaded<T> {
  const explain = () => {
    throw new Error("A part of the web interface could not be loaded. Reload the page.");
  };
  return useQuery({
    queryKey: ["module", name],
    queryFn: () => load().catch(explain),
    staleTime: "static",
    gcTime: Infinity,
  });
}
