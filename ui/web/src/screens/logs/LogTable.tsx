// The table of log lines, and the controls that change its appearance.

import { Check, Columns3, WrapText } from "lucide-react";
import { type ReactElement, useMemo } from "react";
import { Menu, MenuItem, MenuTrigger, Popover } from "react-aria-components";
import { CLUSTER_LABEL } from "../../api/federation";
import { type LogRecord, summarizeLog } from "../../api/logs";
import { Button, Toggle } from "../../components/Button";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { LogLevelLabel } from "../../components/LogLevel";
import { ServiceName } from "../../components/status";
import { clip } from "../../lib/format";
import { formatClock, formatDateTime } from "../../lib/time";
import { useIsPhone } from "../../lib/useIsPhone";
import { useTimeZone } from "../../state/timeRange";
import { setParams, useParam } from "../../state/url";
import { LEVEL_FIELD, SERVICE_FIELD } from "./logQueries";
import { useFields } from "./useFields";
import { useFieldChoice } from "./viewState";

const ROW_HEIGHT = 22;
/** On a phone, the message has two lines of its own below the other columns. */
const PHONE_ROW_HEIGHT = 60;
const MAX_CELL_LENGTH = 200;

export function LogMessage({ record }: { record: LogRecord }): ReactElement {
  const { message, details } = summarizeLog(record);
  return (
    <span className="logs-message">
      {message} <span className="secondary">{details}</span>
    </span>
  );
}

function fieldColumn(name: string): TableColumn<LogRecord> {
  const value = (record: LogRecord): string =>
    clip(summarizeLog(record).fields.get(name)?.value ?? "", MAX_CELL_LENGTH);
  if (name === LEVEL_FIELD) {
    return { header: "Level", width: "48px", render: (record) => <LogLevelLabel level={value(record)} /> };
  }
  if (name === SERVICE_FIELD) {
    const render = (record: LogRecord): ReactElement => <ServiceName name={value(record)} />;
    return { header: "Service", width: "clamp(112px, 18%, 160px)", isOptional: true, render };
  }
  if (name === CLUSTER_LABEL) return { header: "Cluster", width: "128px", isOptional: true, render: value };
  return { header: name, width: "minmax(80px, 144px)", render: value };
}

function createColumns(
  fields: string[],
  timeZone: string,
  hasDate: boolean,
  isPhone: boolean,
): TableColumn<LogRecord>[] {
  const formatTime = hasDate ? formatDateTime : formatClock;
  return [
    {
      header: "Time",
      width: hasDate ? "168px" : "88px",
      render: (record) => (
        <span className="secondary">{formatTime(summarizeLog(record).timeMs, timeZone, true)}</span>
      ),
    },
    ...fields.map(fieldColumn).map((column) => (isPhone ? { ...column, isOptional: false } : column)),
    {
      header: "Message",
      width: isPhone ? "minmax(0, 1fr)" : "minmax(240px, 1fr)",
      className: "logs-message-column",
      render: (record) => <LogMessage record={record} />,
    },
  ];
}

interface LogTableProps {
  /** The newest line comes first. */
  records: readonly LogRecord[];
  onOpen(record: LogRecord): void;
  onEndReached?(): void;
  startsAtSelection?: boolean;
  maxHeight?: number;
}

export function LogTable({ records, onOpen, ...props }: LogTableProps): ReactElement {
  const [timeZone, openCursor, wrap] = [useTimeZone(), useParam("line"), useParam("wrap")];
  const [fields] = useFieldChoice("column");
  const toDay = (timeMs: number): string => formatDateTime(timeMs, timeZone).slice(0, 10);
  const oldest = records.at(-1);
  const hasDate = oldest !== undefined && toDay(Date.parse(oldest.timestamp)) !== toDay(Date.now());
  const isPhone = useIsPhone();
  const columns = useMemo(
    () => createColumns(fields, timeZone, hasDate, isPhone),
    [fields, timeZone, hasDate, isPhone],
  );
  return (
    <DataTable
      key={`${wrap} ${isPhone}`}
      label="Log lines"
      columns={columns}
      rows={records}
      rowKey={({ cursor }) => cursor}
      sortParam="sort"
      rowHeight={isPhone ? PHONE_ROW_HEIGHT : ROW_HEIGHT}
      isWrapping={wrap !== ""}
      isRowSelected={({ cursor }) => cursor === openCursor}
      onRowAction={onOpen}
      onRowStep={openCursor ? onOpen : undefined}
      {...props}
    />
  );
}

export function LogTableOptions({ query }: { query: string }): ReactElement {
  const [columns, toggleColumn] = useFieldChoice("column");
  // A column stays in the menu when its field is no longer detected, so that it can be removed.
  const names = new Set([...useFields(query).fields.map(({ name }) => name), ...columns]);
  return (
    <>
      <Toggle
        icon={WrapText}
        isSelected={useParam("wrap") !== ""}
        onChange={(isOn) => setParams({ wrap: isOn ? 1 : undefined }, { replace: true })}
      >
        Wrap
      </Toggle>
      <MenuTrigger>
        <Button icon={Columns3}>Columns</Button>
        <Popover className="popover" placement="bottom end" offset={4} maxHeight={400}>
          <Menu className="option-list" selectionMode="multiple" selectedKeys={columns}>
            {[...names].map((name) => (
              <MenuItem
                key={name}
                id={name}
                className="option"
                textValue={name}
                onAction={() => toggleColumn(name)}
              >
                <span className="fill truncate">{name}</span>
                {columns.includes(name) && <Check />}
              </MenuItem>
            ))}
          </Menu>
        </Popover>
      </MenuTrigger>
    </>
  );
}
