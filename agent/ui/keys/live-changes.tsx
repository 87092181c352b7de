import type { JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import type { Change } from '../../src/sdk/client/client.ts'
import { client } from '../lib/api.ts'
import { commandLine, formatClock, plural } from '../lib/format.ts'
import { linkTo } from '../lib/location.ts'
import { Card, Empty, Failure, State } from '../parts/basics.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { classify, preview } from './values.ts'

const ROWS_MAX = 50
/** Thousands of changes may arrive in a second, so they are drawn in batches. */
const DRAW_EVERY_MS = 200

interface Row {
  /** counts from 1 */
  readonly number: number
  readonly time: number
  readonly index: number
  readonly change: Change
}

export function LiveChanges({ prefix }: { readonly prefix: string }): JSX.Element {
  const { rows, error } = useChanges(prefix)
  const columns: Column<Row>[] = [
    {
      title: 'Key',
      kind: 'text',
      cell: ({ change: { key } }) => <a href={linkTo('keys', { prefix, key })}>{key}</a>,
    },
    {
      title: 'Value',
      kind: 'text',
      cell: ({ change }) =>
        change.op === 'delete' ? (
          <span class="muted">deleted</span>
        ) : (
          <Preview bytes={change.bytes} />
        ),
    },
    { title: 'Index', kind: 'number', cell: ({ index }) => index },
    { title: 'Seen', kind: 'number', cell: ({ time }) => formatClock(time) },
  ]
  const count = (
    <State tone={error === null ? 'good' : 'bad'}>{plural(rows[0]?.number ?? 0, 'change')}</State>
  )
  return (
    <Card title={`Changes of ${prefix === '' ? 'all keys' : `${prefix}…`}`} tools={count}>
      <Failure error={error} />
      {rows.length > 0 && <Table columns={columns} rows={rows} keyOf={({ number }) => number} />}
      {rows.length === 0 && error === null && (
        <Empty title="Waiting for changes" commands={[commandLine('kv watch', prefix)]}>
          The newest {ROWS_MAX} appear here as they happen.
        </Empty>
      )}
    </Card>
  )
}

function Preview({ bytes }: { readonly bytes: Uint8Array }): JSX.Element {
  const [text] = useState(() => preview(classify(bytes.slice())))
  return <code>{text}</code>
}

function useChanges(prefix: string): { readonly rows: readonly Row[]; readonly error: unknown } {
  const [rows, setRows] = useState<readonly Row[]>([])
  const [error, setError] = useState<unknown>(null)
  useEffect(() => {
    const stop = new AbortController()
    let newest: readonly Row[] = []
    const collect = async (): Promise<void> => {
      for await (const { index, changes } of client().watch(prefix, { signal: stop.signal })) {
        for (const change of changes) {
          const row = { number: (newest[0]?.number ?? 0) + 1, time: Date.now(), index, change }
          newest = [row, ...newest.slice(0, ROWS_MAX - 1)]
        }
      }
    }
    collect().catch(setError)
    const drawing = setInterval(() => setRows(newest), DRAW_EVERY_MS)
    return () => {
      stop.abort()
      clearInterval(drawing)
    }
  }, [prefix])
  return { rows, error }
}
