import type { Backup, Consistency } from "../../api/types";
import { Badge } from "../../components/status";
import type { Column } from "../../components/table";
import { bytes, dateTime } from "../../format";

export const CONSISTENCY: Record<Consistency, string> = {
  stopped: "was stopped",
  frozen: "had frozen its file systems",
  running: "was running",
};

export const BACKUP_COLUMNS: Column<Backup>[] = [
  {
    title: "Taken",
    value: (row) => row.created,
    cell: (row) => (
      <>
        {dateTime(row.created)} {row.is_damaged && <Badge tone="bad">damaged</Badge>}{" "}
        {row.is_protected && <Badge tone="good">protected</Badge>}
      </>
    ),
  },
  { title: "Guest", cell: (row) => row.consistency && CONSISTENCY[row.consistency] },
  { title: "Disks", value: (row) => row.disk_bytes, cell: (row) => bytes(row.disk_bytes) },
  {
    title: "New data",
    phone: "hidden",
    value: (row) => row.stored_bytes,
    cell: (row) => bytes(row.stored_bytes),
  },
];
