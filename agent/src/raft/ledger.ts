/**
 * The ledger: a small table of text in the configuration. It is replicated like the members, whatever the state machine
 * is, and can change in the same entry as they do. `platform/ledger.ts` is how features use it.
 */
import { type ByteReader, type ByteWriter, DecodeError } from '../lib/pure/bytes.ts'

export type LedgerLines = ReadonlyMap<string, string>

export interface LedgerEdit {
  readonly name: string
  /** null deletes the line */
  readonly value: string | null
  /** The whole change is refused unless the line has this value; null: unless it is missing. */
  readonly ifValue?: string | null
}

export const LEDGER_LEVEL = 4
/** Followed by the name of a member that is no gateway. The value is its incarnation, so it says nothing about a successor. */
export const WITHOUT_NGINX = 'without-nginx/'
export const LEDGER_BYTES_MAX = 256 * 1024
export const NO_LINES: LedgerLines = new Map()
/** Why a change was refused whose `ifValue` did not hold. */
export const LEDGER_CONFLICT = 'another change of the cluster came first; try again'

const NAME = /^[!-~]{1,255}$/
/** The lengths before a name and a value. */
const LINE_OVERHEAD_BYTES = 5
// The core is compiled without the types of Node or a browser.
declare const TextEncoder: new () => { encode(text: string): Uint8Array }
declare const TextDecoder: new () => { decode(bytes: Uint8Array): string }
const encoder = new TextEncoder()
const decoder = new TextDecoder()

/** The lines after the edits: the same object if nothing changes. A text says why they are refused. */
export function editLedger(lines: LedgerLines, edits: readonly LedgerEdit[]): LedgerLines | string {
  const edited = new Map(lines)
  for (const { name, value, ifValue } of edits) {
    if (!NAME.test(name)) return 'a name in the ledger has 1 to 255 printable ASCII characters'
    if (ifValue !== undefined && ifValue !== (lines.get(name) ?? null)) return LEDGER_CONFLICT
    if (value === null) edited.delete(name)
    else edited.set(name, value)
  }
  if (edits.every(({ name }) => edited.get(name) === lines.get(name))) return lines
  if (bytesOf(edited) > LEDGER_BYTES_MAX) {
    return `the ledger of the cluster is full (${LEDGER_BYTES_MAX / 1024} KiB)`
  }
  return new Map([...edited].sort(([a], [b]) => (a < b ? -1 : 1)))
}

function bytesOf(lines: LedgerLines): number {
  let bytes = 0
  for (const [name, value] of lines) {
    bytes += LINE_OVERHEAD_BYTES + name.length + encoder.encode(value).length
  }
  return bytes
}

/** Count u32; for each line its name, and its value as length u32 and UTF-8. */
export function encodeLedger(writer: ByteWriter, lines: LedgerLines): void {
  writer.u32(lines.size)
  for (const [name, value] of lines) writer.ascii(name).bytes(encoder.encode(value))
}

/** @throws DecodeError unless there are lines, sorted by name */
export function decodeLedger(reader: ByteReader): LedgerLines {
  const lines = new Map<string, string>()
  const count = reader.u32()
  if (count === 0) throw new DecodeError('an empty ledger is not written')
  for (let last = ''; lines.size < count;) {
    const name = reader.ascii()
    if (name <= last) throw new DecodeError('the ledger is not sorted by name')
    lines.set(name, decoder.decode(reader.bytes()))
    last = name
  }
  return lines
}
