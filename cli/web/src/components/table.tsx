import {
  type ColumnDef,
  type RowData,
  type TableOptions,
  createSortedRowModel,
  rowSelectionFeature,
  rowSortingFeature,
  sortFn_alphanumeric,
  tableFeatures,
  useTable,
} from "@tanstack/react-table";
import { ArrowDown, ArrowUp, ChevronsUpDown } from "lucide-react";
import { type ReactNode, useDeferredValue, useState } from "react";
import { Empty } from "./layout";
import { PAGE_SIZE, Pager } from "./pager";

const features = tableFeatures({
  rowSelectionFeature,
  rowSortingFeature,
  sortedRowModel: createSortedRowModel(),
  sortFns: { alphanumeric: sortFn_alphanumeric, text: sortFn_alphanumeric },
});

export type Column<T> = {
  title: string;
  id?: string;
  /** Makes the column sortable. It is also the default content of the cell. */
  value?: (row: T) => string | number | null | undefined;
  cell?: (row: T) => ReactNode;
  descendingFirst?: boolean;
  /** On a phone, cells follow their titles below the row's name, unless this says otherwise. */
  phone?: "hidden" | "untitled" | "beside-name";
};

type Props<T extends RowData> = {
  name: string;
  rows: T[];
  rowId?: (row: T) => string;
  /** The first one names the row. */
  columns: Column<T>[];
  controls?: (row: T) => ReactNode;
  empty?: string;
  /** For a selection, or for sorting by the gateway. */
  options?: Partial<TableOptions<typeof features, T>>;
};

/** These fill a screen, and appear before the others are rendered. */
const FIRST_ROWS = 16;

const SORT_ICONS = { asc: ArrowUp, desc: ArrowDown };
const ARIA_SORT = { asc: "ascending", desc: "descending" } as const;

export function Table<T extends RowData>({
  name,
  rows,
  rowId,
  columns,
  controls,
  empty,
  options,
}: Props<T>) {
  const [wantedPage, setPage] = useState(0);
  const nRendered = useDeferredValue(PAGE_SIZE, FIRST_ROWS);
  const table = useTable({
    features,
    data: rows,
    columns: columns.map(definition),
    getRowId: rowId,
    enableMultiSort: false,
    enableSortingRemoval: false,
    ...options,
  });
  if (!rows.length) return <Empty>{empty ?? `There are no ${name.toLowerCase()}.`}</Empty>;

  const lastPage = Math.ceil(rows.length / PAGE_SIZE) - 1;
  const page = Math.min(wantedPage, lastPage);
  const visible = table.getRowModel().rows.slice(page * PAGE_SIZE, page * PAGE_SIZE + nRendered);
  const [first, ...others] = columns;

  const headings = table.getAllColumns().map((column, index) => {
    const { title, phone } = columns[index];
    const direction = column.getIsSorted();
    const SortIcon = direction ? SORT_ICONS[direction] : ChevronsUpDown;
    return (
      <th
        key={column.id}
        scope="col"
        className={phone}
        aria-sort={direction ? ARIA_SORT[direction] : undefined}
      >
        {index === 0 && options?.enableRowSelection && (
          <input
            type="checkbox"
            aria-label="Select all on this page"
            checked={table.getIsAllRowsSelected()}
            onChange={table.getToggleAllRowsSelectedHandler()}
          />
        )}
        {column.getCanSort() ? (
          <button type="button" onClick={column.getToggleSortingHandler()}>
            {title}
            <SortIcon />
          </button>
        ) : (
          title
        )}
      </th>
    );
  });

  return (
    <>
      <table className={options?.manualSorting ? "list long" : "list"} aria-label={name}>
        <thead>
          <tr>
            {headings}
            {controls && (
              <th scope="col">
                <span className="unseen">Actions</span>
              </th>
            )}
          </tr>
        </thead>
        <tbody>
          {visible.map((row) => (
            <tr key={row.id}>
              <th scope="row">
                {options?.enableRowSelection && (
                  <input
                    type="checkbox"
                    aria-label={`Select ${row.id}`}
                    checked={row.getIsSelected()}
                    disabled={!row.getCanSelect()}
                    onChange={row.getToggleSelectedHandler()}
                  />
                )}
                {content(first, row.original)}
              </th>
              {others.map((column) => (
                <td
                  key={column.title}
                  className={column.phone ?? "titled"}
                  data-title={column.title}
                >
                  {content(column, row.original)}
                </td>
              ))}
              {controls && <td className="controls">{controls(row.original)}</td>}
            </tr>
          ))}
        </tbody>
      </table>
      <Pager
        index={page}
        previous={page > 0 ? () => setPage(page - 1) : undefined}
        next={page < lastPage ? () => setPage(page + 1) : undefined}
      />
    </>
  );
}

function content<T>(column: Column<T>, row: T) {
  return (column.cell ?? column.value)?.(row);
}

function definition<T extends RowData>(column: Column<T>): ColumnDef<typeof features, T> {
  return {
    id: column.id ?? column.title,
    accessorFn: (row) => column.value?.(row) ?? undefined,
    enableSorting: !!column.value,
    sortDescFirst: !!column.descendingFirst,
    sortUndefined: "last",
  };
}
