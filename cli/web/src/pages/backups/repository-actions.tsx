import { useEffect } from "react";
import { useFormContext } from "react-hook-form";
import { type FormProps, action } from "../../actions/action";
import type { NewRepository, Repository, RepositoryPatch } from "../../api/types";
import { Copyable } from "../../components/copy";
import { link } from "../../format";
import { randomHex } from "../../random";

type Values = NewRepository & { exists: boolean; newKey: string; isKeySaved: boolean };

export const addRepository = action("create_repository", {
  verb: "Add a repository",
  title: "Add a backup repository",
  Form: RepositoryForm,
  body: ({ exists, key, newKey, isKeySaved: _, ...rest }: Values) => ({
    ...rest,
    key: exists ? key : newKey,
  }),
  destination: ({ name }) => link("backups", name),
});

function RepositoryForm({ Field, values }: FormProps<Values>) {
  const { setValue } = useFormContext<Values>();
  useEffect(() => setValue("newKey", randomHex(32)), []);

  return (
    <>
      <Field.Text name="name" label="Name" required wide />
      <Field.Text
        name="location"
        label="Location"
        hint="A directory that all nodes share, or s3:https://HOST/BUCKET."
        required
        wide
      />
      {values.location?.startsWith("s3") && (
        <>
          <Field.Text name="access_key" label="S3 access key" />
          <Field.Text name="secret_key" label="S3 secret key" password="new" />
          <Field.Text name="region" label="S3 region" />
        </>
      )}
      <Field.Check name="exists" label="The repository exists already, and I have its key" />
      {values.exists ? (
        <Field.Text name="key" label="Key" hint="64 hexadecimal digits." required wide />
      ) : (
        <>
          <div className="notice wide">
            <b>Save this key outside the cluster.</b> It is never shown again. If you lose the
            cluster, nobody can restore the backups without it.
            <p>
              <Copyable text={values.newKey ?? ""} />
            </p>
            <a
              className="button"
              download={`${values.name ?? "repository"}.key`}
              href={`data:application/octet-stream,${values.newKey}%0A`}
            >
              Download the key
            </a>
          </div>
          <Field.Check name="isKeySaved" label="I have saved the key" required />
        </>
      )}
    </>
  );
}

export const schedule = ({
  name,
  schedule,
  time_zone,
  tag,
  keep,
  drill_schedule,
  drill_pattern,
  copy_of,
  lock_days,
}: Repository) =>
  action("update_repository", {
    verb: "Set the schedule",
    title: `Set the schedule of ${name}`,
    path: { repository_name: name },
    values: { schedule, time_zone, tag, keep, drill_schedule, drill_pattern, copy_of, lock_days },
    onlyChanges: true,
    Form: ScheduleForm,
  });

const ScheduleForm = ({ Field }: FormProps<RepositoryPatch>) => (
  <>
    <Field.Text
      name="schedule"
      label="Schedule"
      cleared="none"
      placeholder="None"
      hint="Times such as 02:30, @daily, or a cron expression."
    />
    <Field.Text name="time_zone" label="Time zone" hint="Such as Europe/Berlin." required />
    <Field.Text
      name="tag"
      label="Only instances with the tag"
      cleared=""
      placeholder="All instances"
    />
    <Field.Text
      name="drill_schedule"
      label="Schedule of drills"
      hint="A drill tests a backup by booting it."
      cleared="none"
      placeholder="None"
    />
    <Field.Text
      name="drill_pattern"
      label="Console text after booting"
      cleared=""
      hint="For drills: a regular expression, such as “login:”. Without one, the guest agent must answer."
      wide
    />
    <Field.Text
      name="copy_of"
      label="Copy of the repository"
      hint="The schedule then copies its backups instead of making new ones."
      cleared="none"
      placeholder="None"
    />
    <Field.Amount
      name="lock_days"
      label="Days of object lock"
      hint="For S3. What is removed stays readable that long. Nobody can shorten a lock."
      required
    />
    <div className="fields narrow wide">
      {(["last", "daily", "weekly", "monthly"] as const).map((period) => (
        <Field.Amount key={period} name={`keep.${period}`} label={`Keep ${period}`} required />
      ))}
    </div>
    <small className="wide">
      Backups of each instance. If all numbers are 0, all backups are kept.
    </small>
  </>
);

export const verify = (repository_name: string) =>
  action("verify_repository", {
    verb: "Verify",
    title: `Read all backups in ${repository_name}`,
    path: { repository_name },
  });

export const copy = (repository_name: string) =>
  action("copy_to_repository", {
    verb: "Copy now",
    title: `Copy the new backups to ${repository_name}`,
    path: { repository_name },
  });

export const removeRepository = (repository_name: string) =>
  action("delete_repository", {
    verb: "Remove",
    title: `Remove the repository ${repository_name}`,
    path: { repository_name },
    warning:
      "The cluster forgets the key. The backups stay, but only your copy of the key can read them.",
    confirmation: repository_name,
    destination: () => link("backups"),
  });
