// Follows the jobs of routine actions. A toast outlives its page, and a failure stays until it is closed.
import { CircleAlert, CircleCheck, LoaderCircle, X } from "lucide-react";
import { useEffect, useSyncExternalStore } from "react";
import { useJobs } from "../api/jobs";
import { reloadAll } from "../api/queries";
import { Problem } from "../components/loading";
import { link } from "../format";

type Toast = { title: string; jobIds: number[]; refusals: string[] };

const SUCCESS_SHOWN_MS = 4_000;

let toasts: (Toast & { key: number })[] = [];
let nextKey = 0;
const listeners = new Set<() => void>();

function setToasts(changed: typeof toasts) {
  toasts = changed;
  listeners.forEach((listener) => listener());
}

function subscribe(listener: () => void) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

export const showToast = (toast: Toast) => setToasts([...toasts, { ...toast, key: nextKey++ }]);

export const Toasts = () => (
  <section className="toasts" aria-label="Your changes" aria-live="polite">
    {useSyncExternalStore(subscribe, () => toasts).map(({ key, ...toast }) => (
      <Item
        key={key}
        {...toast}
        onClose={() => setToasts(toasts.filter((other) => other.key !== key))}
      />
    ))}
  </section>
);

function Item({ title, jobIds, refusals, onClose }: Toast & { onClose: () => void }) {
  const { data: jobs = [], error } = useJobs(jobIds);
  const hasEnded = jobs.length >= jobIds.length && jobs.every((job) => job.ended);
  const failed = jobs.filter((job) => job.ended && job.status !== "success");
  const reasons = failed.map(
    (job) => job.ops.find((op) => op.error)?.error?.detail ?? `Job ${job.id} was canceled.`,
  );
  const problems = [...refusals, ...reasons, ...(error ? [error.message] : [])];
  const hasSucceeded = hasEnded && !problems.length;

  useEffect(() => {
    if (hasEnded) reloadAll();
    if (!hasSucceeded) return;
    const timer = setTimeout(onClose, SUCCESS_SHOWN_MS);
    return () => clearTimeout(timer);
  }, [hasEnded, hasSucceeded]);

  if (!problems.length) {
    return (
      <div className={hasEnded ? "card toast good" : "card toast busy"}>
        {hasEnded ? <CircleCheck /> : <LoaderCircle className="spinning" />}
        {title}: {hasEnded ? "done" : "in progress"}
      </div>
    );
  }
  return (
    <div className="card toast bad">
      <CircleAlert />
      <div tabIndex={0}>
        <b>{title}</b>
        <Problem text={problems.join("\n")} />
        {failed.length > 0 && <a href={link("jobs", failed[0].id)}>Go to the job</a>}
      </div>
      <button className="icon" aria-label="Dismiss" onClick={onClose}>
        <X />
      </button>
    </div>
  );
}
