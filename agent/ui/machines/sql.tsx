/** A field for a SELECT, and its result. */
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { SqlRows } from '../../src/types/machine-data.ts'
import { commandLine, formatClock, formatNumber, plural } from '../lib/format.ts'
import { ask } from '../parts/actions.tsx'
import { Card, Command, Failure, Listing, Pager } from '../parts/basics.tsx'
import { Grid, ValueDialog } from './cells.tsx'
import { query } from './requests.ts'
import { type Cell, PAGE_ROWS, PREVIEW_CHARS } from './table-reader.ts'

interface SqlProps {
  readonly name: string
  readonly sql: string
  readonly onInput: (sql: string) => void
}

interface Outcome {
  readonly isRunning?: boolean
  readonly error?: unknown
  readonly result?: SqlRows & { readonly time: number }
}

export function Sql({ name, sql, onInput }: SqlProps): JSX.Element {
  const [{ isRunning = false, error = null, result }, setOutcome] = useState<Outcome>({})
  const submit = (event: Event): void => {
    event.preventDefault()
    if (isRunning || sql.trim() === '') return
    setOutcome({ isRunning: true })
    query(name, sql).then(
      rows => setOutcome({ result: { ...rows, time: Date.now() } }),
      (error: unknown) => setOutcome({ error }),
    )
  }
  return (
    <>
      <form class="card stack padded" onSubmit={submit}>
        <label class="field">
          SELECT statement
          <textarea
            required
            rows={4}
            spellcheck={false}
            autocapitalize="off"
            placeholder="SELECT name, sql FROM sqlite_schema"
            aria-keyshortcuts="Control+Enter"
            value={sql}
            onInput={event => onInput(event.currentTarget.value)}
            onKeyDown={event =>
              event.key === 'Enter' && (event.ctrlKey || event.metaKey) && submit(event)
            }
          />
        </label>
        <div class="row">
          <button type="submit" class="primary" aria-disabled={isRunning}>
            {isRunning ? 'Working…' : 'Run'}
          </button>
          <span class="muted">
            It only reads. On this node, the state machine waits for it, and restarts if it takes
            over 5 s.
          </span>
        </div>
        {sql.trim() !== '' && <Command line={commandLine('machine query', name, sql)} />}
      </form>
      <Failure error={error} />
      {result && <Result {...result} />}
    </>
  )
}

/** A result does not say the types of its values: blobs and integers beyond 2^53 come as text. */
function cellOf(value: SqlRows['rows'][number][number]): Cell {
  const text = String(value)
  const type = value === null ? 'null' : typeof value === 'number' ? 'real' : 'text'
  const preview = [...text.slice(0, 2 * PREVIEW_CHARS)].slice(0, PREVIEW_CHARS).join('')
  return { type, preview, bytes: new TextEncoder().encode(text).length, isWhole: preview === text }
}

function Result({ columns, rows, time }: NonNullable<Outcome['result']>): JSX.Element {
  const [offset, setOffset] = useState(0)
  const shown = rows.slice(offset, offset + PAGE_ROWS)
  const end = offset + shown.length
  const open = (row: number, column: number): void => {
    const value = shown[row]?.[column] ?? null
    ask(
      <ValueDialog column={columns[column] ?? ''} cell={cellOf(value)}>
        <Listing>{value}</Listing>
      </ValueDialog>,
    )
  }
  return (
    <Card
      title="Result"
      aside={
        <span class="muted" role="status">
          {plural(rows.length, 'row')} as of {formatClock(time)}
        </span>
      }
    >
      <Grid columns={columns} rows={shown.map(row => row.map(cellOf))} onOpen={open} />
      <Pager
        onPrevious={offset > 0 ? () => setOffset(offset - PAGE_ROWS) : null}
        onNext={end < rows.length ? () => setOffset(end) : null}
      >
        Rows {formatNumber(offset + 1)}–{formatNumber(end)}
      </Pager>
    </Card>
  )
}
