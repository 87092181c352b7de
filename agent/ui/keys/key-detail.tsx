import type { JSX } from 'preact'
import { useMemo } from 'preact/hooks'
import type { CurrentVersion, KeyHistory, KeyVersion } from '../../src/keys/api/api-types.ts'
import { getJson } from '../lib/api.ts'
import { download } from '../lib/download.ts'
import { formatBytes, formatSpan } from '../lib/format.ts'
import { usePolled } from '../lib/polling.ts'
import { useRights } from '../lib/rights.ts'
import { useStore } from '../lib/store.ts'
import { ask, Confirm } from '../parts/actions.tsx'
import { Button, Card, Empty, Progress } from '../parts/basics.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { draftOf, drafts, setDraft } from './drafts.ts'
import { Editor } from './editor.tsx'
import { ValueView } from './value-view.tsx'
import { decodeValue, preview } from './values.ts'
import { changeKey, commandOf, contentOf } from './writes.ts'

const VERSIONS_MAX = 20
const EVERY_MS = 1_000

/** Asks only for the changes since the last response. */
async function loadHistory(
  key: string,
  signal: AbortSignal,
  before: KeyHistory | null,
): Promise<KeyHistory> {
  const path = `/v1/history/${encodeURIComponent(key)}?since=${before?.index ?? 0}`
  const next = await getJson<KeyHistory>(path, signal)
  const earlier = before?.versions.filter(({ index }) => index <= next.index) ?? []
  return { ...next, versions: [...next.versions, ...earlier].slice(0, VERSIONS_MAX) }
}

export function KeyDetail({ name }: { readonly name: string }): JSX.Element {
  const polled = usePolled<KeyHistory>(
    name,
    (signal, before) => loadHistory(name, signal, before),
    EVERY_MS,
  )
  const mayWrite = useRights().mayWrite(name)
  const typed = useStore(drafts).get(name)
  const draft = mayWrite ? typed : undefined
  const { current = null, versions = [] } = polled.data ?? {}
  const tools = current && !draft && (
    <>
      <Button kind="quiet" onClick={() => save(name, current)}>
        Download
      </Button>
      {mayWrite && (
        <>
          <Button kind="quiet" onClick={() => askToDelete(name, current)}>
            Delete
          </Button>
          <Button onClick={() => setDraft(name, draftOf(current))}>Edit</Button>
        </>
      )}
    </>
  )
  const shown = current ? <Current version={current} /> : <Missing name={name} />
  return (
    <>
      <Card title={name} tools={tools}>
        <Progress of={polled} />
        {polled.data && (draft ? <Editor name={name} draft={draft} current={current} /> : shown)}
      </Card>
      {polled.data && (
        <Card title="History">
          {versions.length > 0 && (
            <Table
              columns={historyColumns(name, current, mayWrite)}
              rows={versions}
              keyOf={({ index }) => index}
            />
          )}
          <p class="footnote">
            A node keeps only the newest changes of all keys. For older values you need a backup.
          </p>
        </Card>
      )}
    </>
  )
}

function Missing({ name }: { readonly name: string }): JSX.Element {
  return name.includes('\uFFFD') ? (
    <Empty title="The name of this key is not UTF-8">
      Read it through the HTTP API, with its bytes percent-encoded.
    </Empty>
  ) : (
    <Empty title="This key does not exist">
      It was deleted, has expired, or was never written.
    </Empty>
  )
}

function Current({ version }: { readonly version: CurrentVersion }): JSX.Element {
  const { index, contentType, flags, session, ttlMs } = version
  const value = useMemo(() => decodeValue(version.value), [version.value])
  const facts = [
    formatBytes(value.bytes.length),
    `index ${index}`,
    contentType,
    flags !== '0' && `flags ${flags}`,
    ttlMs > 0 && `expires ${formatSpan(ttlMs)} after its last write`,
    session && `locked by session ${session}`,
  ]
  return (
    <div class="stack padded">
      <p class="row muted">
        <span class="tag">{value.kind}</span>
        {facts.filter(Boolean).join(' · ')}
      </p>
      <ValueView value={value} />
    </div>
  )
}

function Preview({ base64 }: { readonly base64: string }): JSX.Element {
  return <code>{useMemo(() => preview(decodeValue(base64)), [base64])}</code>
}

function historyColumns(
  key: string,
  current: CurrentVersion | null,
  mayWrite: boolean,
): Column<KeyVersion>[] {
  const action = (version: KeyVersion): JSX.Element | null => {
    if (version.index === current?.index) return <span class="tag">current</span>
    if (version.value === null || !mayWrite) return null
    return (
      <Button
        kind="quiet"
        label={`Restore index ${version.index}`}
        onClick={() => askToRestore(key, current, version)}
      >
        Restore
      </Button>
    )
  }
  return [
    { title: 'Index', cell: ({ index }) => index },
    {
      title: 'Value',
      kind: 'text',
      cell: ({ value }) =>
        value === null ? <span class="muted">deleted</span> : <Preview base64={value} />,
    },
    { title: 'Actions', kind: 'actions', cell: action },
  ]
}

function askToRestore(key: string, from: CurrentVersion | null, version: KeyVersion): void {
  const change = { key, from, to: contentOf(version) }
  ask(
    <Confirm
      title={`Restore ${key}?`}
      verb="Restore"
      command={commandOf(change)}
      run={() => changeKey(change)}
    >
      <p>The key gets the value that it had at index {version.index}:</p>
      <ValueView value={decodeValue(version.value ?? '')} />
      {version.ttlMs > 0 && <p>It expires after {formatSpan(version.ttlMs)}, as it did then.</p>}
    </Confirm>,
  )
}

function askToDelete(key: string, from: CurrentVersion): void {
  const change = { key, from, to: null }
  ask(
    <Confirm
      title={`Delete ${key}?`}
      verb="Delete"
      isDangerous
      command={commandOf(change)}
      run={() => changeKey(change)}
    >
      <p>The key is deleted on all members, unless somebody has changed it meanwhile.</p>
      {from.session && <p>The session that has locked it loses its lock.</p>}
    </Confirm>,
  )
}

function save(key: string, { value }: CurrentVersion): void {
  download(key.split('/').at(-1) || 'value', decodeValue(value).bytes)
}
