import type { JSX } from 'preact'
import type { CertificateInfo, CertificateList } from '../../src/sites/certificates/api-types.ts'
import { servedText } from '../../src/sites/certificates/served-text.ts'
import { postJson } from '../lib/api.ts'
import type { Tone } from '../lib/condition.ts'
import { commandLine, formatDate, formatTime, NONE, plural } from '../lib/format.ts'
import { useJson } from '../lib/polling.ts'
import { useRights } from '../lib/rights.ts'
import { ask, Confirm, type Done } from '../parts/actions.tsx'
import { Button, Empty, Heading, Notice, Progress, State } from '../parts/basics.tsx'
import { usePages } from '../parts/pages.tsx'
import { type Column, columnsFor, Table } from '../parts/table.tsx'
import { ImportForm } from './import-form.tsx'
import { IssueForm } from './issue-form.tsx'

const EVERY_MS = 5_000
const PAGE_SIZE = 50
const FEW_DAYS = 14

const COLUMNS: readonly Column<CertificateInfo>[] = [
  {
    title: 'Names',
    kind: 'text',
    cell: ({ name, names }) => (
      <>
        {name}
        <small>{names.slice(1).join(', ')}</small>
      </>
    ),
  },
  {
    title: 'State',
    cell: each => <State tone={toneOf(each)}>{each.ordering ? 'ordering' : each.state}</State>,
  },
  {
    title: 'Days left',
    kind: 'number',
    cell: ({ daysLeft }) => (daysLeft === null ? NONE : Math.max(0, Math.floor(daysLeft))),
  },
  { title: 'Expires', cell: ({ expires }) => (expires === null ? NONE : formatDate(expires)) },
  {
    title: 'Renewal',
    cell: ({ directory, nextOrder }) =>
      directory === null ? 'by hand' : nextOrder === null ? NONE : formatDate(nextOrder),
  },
  { title: 'Issuer', kind: 'text', cell: ({ issuer }) => issuer ?? NONE },
  { title: 'Served by', kind: 'text', cell: each => servedText(each, ', ') || 'no gateway' },
  {
    title: 'Actions',
    kind: 'actions',
    cell: each => <Actions {...each} />,
  },
]

function Actions({ name, names, directory }: CertificateInfo): JSX.Element | null {
  if (!useRights().mayChangeCertificate(names)) return null
  return (
    <>
      {directory !== null && (
        <Button kind="quiet" label={`Renew ${name}`} onClick={() => askToRenew(name)}>
          Renew
        </Button>
      )}
      <Button kind="quiet" label={`Remove ${name}`} onClick={() => askToRemove(name)}>
        Remove
      </Button>
    </>
  )
}

function toneOf({ state, error, daysLeft, directory }: CertificateInfo): Tone {
  if (state === 'expired' || error !== null) return 'bad'
  if (daysLeft === null) return 'idle'
  return directory === null && daysLeft < FEW_DAYS ? 'warn' : 'good'
}

export function CertificatesView(): JSX.Element {
  const polled = useJson<CertificateList>('/v1/certificates', EVERY_MS)
  const { data } = polled
  const rows =
    data?.certificates.toSorted((one, other) => (one.daysLeft ?? 0) - (other.daysLeft ?? 0)) ?? []
  const rights = useRights()
  const { shown, search, pager } = usePages('certificates', rows, {
    size: PAGE_SIZE,
    textOf: ({ names }) => names.join(' '),
  })
  const mayChange = rows.some(({ names }) => rights.mayChangeCertificate(names))
  return (
    <>
      <Heading
        title="Certificates"
        summary={data && `${plural(rows.length, 'certificate')} for the sites of all gateways`}
      >
        {rights.mayCreate('site', 'cert') && (
          <>
            {/* A private key must not cross a network without TLS. */}
            {isSecureContext && <Button onClick={() => ask(<ImportForm />)}>Import</Button>}
            <Button kind="primary" onClick={() => ask(<IssueForm />)}>
              Issue a certificate
            </Button>
          </>
        )}
      </Heading>
      <Progress of={polled} />
      {data && <Faults {...data} />}
      {data && (
        <div class="card">
          {rows.length > 0 ? (
            <>
              {rows.length > PAGE_SIZE && <header>{search}</header>}
              <Table
                columns={columnsFor(COLUMNS, mayChange)}
                rows={shown}
                keyOf={({ name }) => name}
              />
              {pager}
            </>
          ) : (
            <Empty
              title="No certificates yet"
              commands={[
                'raft-nginx cert add shop.example --email you@shop.example --agree-tos',
                'raft-nginx cert import shop.pem shop.key',
              ]}
            >
              The cluster orders a certificate once, renews it, and gives it to every gateway.
            </Empty>
          )}
        </div>
      )}
    </>
  )
}

function Faults({ certificates, gateways, lists }: CertificateList): JSX.Element {
  const problems = new Set(
    certificates.length === 0 ? [] : gateways.flatMap(({ problem }) => problem ?? []),
  )
  const nodesWith = (problem: string): string =>
    gateways
      .filter(each => each.problem === problem)
      .map(({ node }) => node)
      .join(', ')
  return (
    <>
      {certificates
        .filter(({ error }) => error !== null)
        .map(({ name, error, nextOrder }) => (
          <Notice
            key={name}
            tone="bad"
            title={`The order for ${name} failed`}
            aside={nextOrder && `next attempt ${formatTime(nextOrder)}`}
          >
            <p>{error}</p>
          </Notice>
        ))}
      {[...problems].map(problem => (
        <Notice
          key={problem}
          tone="warn"
          title={`Certificates may be missing on ${nodesWith(problem)}`}
        >
          <p>{problem}</p>
        </Notice>
      ))}
      {lists
        .filter(({ faults }) => faults.length > 0)
        .map(({ key, faults }) => (
          <Notice key={key} tone="warn" title={`The list in the key ${key} has errors`}>
            <p>{faults.join('; ')}</p>
          </Notice>
        ))}
    </>
  )
}

async function post(verb: 'renew' | 'remove', name: string, message: string): Promise<Done> {
  await postJson(`/v1/certificates/${verb}`, { name })
  return { message }
}

function askToRenew(name: string): void {
  ask(
    <Confirm
      title={`Renew ${name} now?`}
      verb="Renew"
      command={commandLine('cert renew', name)}
      run={() => post('renew', name, `Ordering a certificate for ${name}`)}
    >
      <p>
        Gateways serve the present certificate until the new one is issued. The order counts towards
        the CA's rate limits.
      </p>
    </Confirm>,
  )
}

function askToRemove(name: string): void {
  ask(
    <Confirm
      title={`Remove ${name}?`}
      takes="message"
      verb="Remove"
      isDangerous
      command={commandLine('cert remove', name)}
      run={() => post('remove', name, `Removed ${name}`)}
    >
      <p>
        All gateways stop serving this certificate, and its private key is deleted. This cannot be
        undone.
      </p>
    </Confirm>,
  )
}
