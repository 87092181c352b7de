import type { JSX } from 'preact'
import { withQuery } from '../../src/sdk/client/encoding.ts'
import type { ListedRule, RuleList } from '../../src/sites/model/rules/api-types.ts'
import { formatNumber, formatTime, NONE, plural } from '../lib/format.ts'
import { linkTo, MOVED_KINDS, place, replacePlace } from '../lib/location.ts'
import { useJson } from '../lib/polling.ts'
import { useRights } from '../lib/rights.ts'
import { useStore } from '../lib/store.ts'
import { ask } from '../parts/actions.tsx'
import { Button, Empty, Heading, Notice, Pager, Progress, Search, State } from '../parts/basics.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { Gateways } from './gateways.tsx'
import { RULE_FORMS } from './kind-forms.ts'
import { RuleActions } from './rule-actions.tsx'
import { KindChoice } from './rule-form.tsx'

const PAGE_SIZE = 50

/** The scope that owns rules of a kind, besides the one with its name. */
const SCOPES: Readonly<Record<string, string>> = {
  deny: 'ban',
  limit: 'site',
  redirect: 'site',
  header: 'site',
  maintenance: 'site',
  purge: 'site',
}

const EXAMPLES = [
  'raft-nginx deny add 203.0.113.0/24 --for 2h --reason scan',
  'raft-nginx limit set login --match host:shop.example --match path:/login --rate 10/m --by ip',
  'raft-nginx redirect set shop.example/sale /offers',
]

const COLUMNS: readonly Column<ListedRule>[] = [
  {
    title: 'Rule',
    kind: 'text',
    cell: ({ id, rule }) => (
      <>
        {id}
        {rule.group && <small>only in group {rule.group}</small>}
      </>
    ),
  },
  { title: 'Kind', cell: ({ kind }) => <span class="tag">{kind}</span> },
  {
    title: 'Effect',
    kind: 'text',
    cell: ({ summary, rule }) => (
      <>
        {summary}
        <small>{rule.reason}</small>
      </>
    ),
  },
  { title: 'State', cell: stateOf },
  {
    title: 'Hits',
    kind: 'number',
    cell: ({ hits }) => formatNumber(hits),
  },
  { title: 'Ends', cell: ({ rule }) => (rule.expires ? formatTime(rule.expires) : NONE) },
]

function stateOf({ rule }: ListedRule): JSX.Element {
  if (rule.off) return <State tone="idle">off</State>
  return rule.dryRun ? <State tone="warn">count-only</State> : <State tone="good">on</State>
}

interface Filter {
  readonly kind: string
  readonly search: string
  readonly offset: number
}

function show({ kind, search, offset }: Filter): void {
  replacePlace(linkTo('rules', { kind, search, offset: offset > 0 ? String(offset) : '' }))
}

function countsOf(list: RuleList | null): [kind: string, count: number][] {
  return Object.entries(list?.counts ?? {}).filter(
    ([kind, count]) => count > 0 && !MOVED_KINDS.has(kind),
  )
}

export function RulesView(): JSX.Element {
  const { query } = useStore(place)
  const kind = query.get('kind') ?? ''
  const search = query.get('search') ?? ''
  const offset = Number(query.get('offset')) || 0
  const polled = useJson<RuleList>(
    withQuery('/v1/rules', {
      kind: kind || undefined,
      search: search || undefined,
      except: [...MOVED_KINDS.keys()].join(),
      sort: 'order',
      offset,
      limit: PAGE_SIZE,
    }),
  )
  const { data } = polled
  const count = countsOf(data).reduce((sum, [, each]) => sum + each, 0)
  const rights = useRights()
  const forms = RULE_FORMS.filter(({ kind }) => rights.mayCreate(kind, SCOPES[kind] ?? kind))
  return (
    <>
      <Heading title="Rules" summary={data && `${plural(count, 'rule')} for all gateways`}>
        {forms.length > 0 && (
          <Button kind="primary" onClick={() => ask(<KindChoice forms={forms} />)}>
            New rule
          </Button>
        )}
      </Heading>
      <Progress of={polled} />
      {count > 0 && data?.nginx.state !== 'off' && data?.nginx.detail && (
        <Notice tone="warn" title="The nginx of this member does not have all rules">
          <p>{data.nginx.detail}</p>
        </Notice>
      )}
      {data?.faults.map(({ kind, id, fault }) => (
        <Notice key={`${kind} ${id}`} tone="warn" title={`Gateways leave out ${kind} ${id}`}>
          <p>{fault}</p>
        </Notice>
      ))}
      {data && (
        <div class="card">
          {count > 0 ? (
            <Rules list={data} filter={{ kind, search, offset }} />
          ) : (
            <Empty title="No rules yet" commands={EXAMPLES}>
              A rule takes effect on all gateways.
            </Empty>
          )}
        </div>
      )}
      <Gateways />
    </>
  )
}

function Rules({
  list,
  filter,
}: {
  readonly list: RuleList
  readonly filter: Filter
}): JSX.Element {
  const { rules, total } = list
  const { kind, search, offset } = filter
  const end = offset + rules.length
  const { isAdmin, caller } = useRights()
  const mayChange = ({ kind, id }: ListedRule): boolean =>
    isAdmin || (caller.mayOperate && (list.own ?? []).includes(`${kind}/${id}`))
  const actions: Column<ListedRule> = {
    title: 'Actions',
    kind: 'actions',
    cell: rule => (mayChange(rule) ? <RuleActions {...rule} /> : null),
  }
  return (
    <>
      <header>
        <div class="row">
          <Button
            kind="quiet"
            pressed={kind === ''}
            onClick={() => show({ kind: '', search, offset: 0 })}
          >
            All
          </Button>
          {countsOf(list).map(([name, count]) => (
            <Button
              key={name}
              kind="quiet"
              pressed={kind === name}
              onClick={() => show({ kind: name, search, offset: 0 })}
            >
              {name} ({formatNumber(count)})
            </Button>
          ))}
        </div>
        <Search
          label="Search rules"
          value={search}
          onInput={typed => show({ kind, search: typed, offset: 0 })}
        />
      </header>
      {rules.length > 0 ? (
        <Table
          columns={rules.some(mayChange) ? [...COLUMNS, actions] : COLUMNS}
          rows={rules}
          keyOf={rule => `${rule.kind} ${rule.id}`}
        />
      ) : (
        <Empty title="No rule matches" />
      )}
      {rules.some(({ rule }) => 'order' in rule) && (
        <p class="footnote">
          Redirects and headers are listed in the order in which they are tried.
        </p>
      )}
      <Pager
        onPrevious={offset > 0 ? () => show({ ...filter, offset: offset - PAGE_SIZE }) : null}
        onNext={end < total ? () => show({ ...filter, offset: end }) : null}
      >
        {formatNumber(offset + 1)}–{formatNumber(end)} of {formatNumber(total)}
      </Pager>
    </>
  )
}
