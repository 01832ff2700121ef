import { action } from "../actions/action";
import { AdminButton } from "../actions/host";
import { useApi } from "../api/queries";
import type { Image } from "../api/types";
import { type Transfer, type Upload, uploadImage } from "../api/upload";
import { Title } from "../components/layout";
import { Await } from "../components/loading";
import { Badge } from "../components/status";
import { type Column, Table } from "../components/table";
import { dateTime, mib } from "../format";

const KINDS = { disk: "disk image", template: "template", iso: "ISO" };

const COLUMNS: Column<Image>[] = [
  { title: "Name", value: (image) => image.name },
  {
    title: "Kind",
    phone: "beside-name",
    value: (image) => image.kind,
    cell: (image) => <Badge tone="plain">{KINDS[image.kind]}</Badge>,
  },
  {
    title: "Size",
    phone: "untitled",
    value: (image) => image.size_mib,
    cell: (image) => mib(image.size_mib),
  },
  {
    title: "Added",
    phone: "untitled",
    value: (image) => image.created,
    cell: (image) => dateTime(image.created),
  },
  {
    title: "Source",
    phone: "hidden",
    cell: (image) => (
      <span className="notes">{image.source?.replace(/^upload:.*/, "uploaded")}</span>
    ),
  },
];

export const Images = () => (
  <>
    <Title text="Images">
      <AdminButton action={download} />
      <AdminButton action={upload} isMain />
    </Title>
    <Await loaded={useApi("list_images", {})}>
      {({ items }) => (
        <Table
          name="Images"
          rows={items}
          columns={COLUMNS}
          controls={(image) => <AdminButton action={remove(image.name)} />}
        />
      )}
    </Await>
  </>
);

const nameOf = (file: File) =>
  file.name
    .toLowerCase()
    .replace(/(\.(iso|img|raw|qcow2|vdi|vhdx|vmdk|gz|xz|zst))+$/, "")
    .replace(/[^a-z0-9.-]+/g, "-");

const upload = action("upload_image", {
  verb: "Upload",
  title: "Upload an ISO or a disk image",
  transfer: (values: Upload, transfer: Transfer) =>
    uploadImage({ ...values, name: values.name || nameOf(values.file) }, transfer),
  Form: ({ Field, values }) => (
    <>
      <Field.File name="file" label="File" required wide />
      <Field.Text
        name="name"
        label="Name"
        placeholder={values.file ? nameOf(values.file) : "From the file's name"}
      />
      <Field.Text name="checksum" label="SHA-256 or SHA-512" placeholder="Optional" />
    </>
  ),
});

const download = action("create_image", {
  verb: "Add from a URL",
  title: "Add an image from a URL",
  Form: ({ Field }) => (
    <>
      <Field.Text name="name" label="Name" required wide />
      <Field.Text
        name="source"
        label="URL"
        hint="Or an absolute path on the master."
        required
        wide
      />
      <Field.Text name="checksum" label="SHA-256 or SHA-512" />
      <Field.Text name="checksums" label="Or the URL of a list of checksums" />
      <Field.Check name="no_verify" label="Accept it without a checksum" />
    </>
  ),
});

const remove = (image_name: string) =>
  action("delete_image", {
    verb: "Delete",
    title: `Delete the image ${image_name}`,
    path: { image_name },
    warning: "All copies of the image are deleted. Instances keep their disks.",
    confirmation: image_name,
  });
