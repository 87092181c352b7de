import type { JSX } from 'preact'
import type { PoolList } from '../../src/sites/model/pools/api-types.ts'
import type { TrafficDetail } from '../../src/sites/model/traffic/api-types.ts'
import { worstFirst } from '../lib/condition.ts'
import { plural } from '../lib/format.ts'
import { useJson } from '../lib/polling.ts'
import { useRights } from '../lib/rights.ts'
import { Button, Empty, Heading, Progress } from '../parts/basics.tsx'
import { usePages } from '../parts/pages.tsx'
import { newRule } from '../rules/rule-form.tsx'
import { POOL_FORM } from './forms.ts'
import { poolCondition } from './health.ts'
import { PoolCard } from './pool-card.tsx'

const PAGE_SIZE = 20

export function PoolsView(): JSX.Element {
  const polled = useJson<PoolList>('/v1/pools')
  const traffic = useJson<TrafficDetail>('/v1/traffic/detail?range=5m').data
  const rows = new Map(traffic?.pools.map(row => [row.name, row]))
  const all = (polled.data?.pools ?? [])
    .map(pool => ({ pool, ...poolCondition(pool, rows.get(pool.name)) }))
    .sort(worstFirst)
  const { shown, search, pager } = usePages('pools', all, {
    size: PAGE_SIZE,
    textOf: ({ pool }) =>
      [pool.name, ...pool.servers.flatMap(each => [each.name, each.address])].join(' '),
  })
  const failing = all.filter(({ tone }) => tone === 'bad').length
  const summary = [
    plural(all.length, 'pool'),
    failing > 0 && `${failing} failing`,
    'figures of the last 5 minutes',
  ]
  return (
    <>
      <Heading title="Pools" summary={all.length > 0 && summary.filter(Boolean).join(' · ')}>
        {useRights().mayCreate('pool') && (
          <Button kind="primary" onClick={() => newRule(POOL_FORM)}>
            New pool
          </Button>
        )}
      </Heading>
      <Progress of={polled} />
      {all.length > 0 && <div class="row">{search}</div>}
      {shown.map(({ pool }) => (
        <PoolCard key={pool.name} pool={pool} traffic={traffic} />
      ))}
      {polled.data && shown.length === 0 && (
        <div class="card">
          {all.length > 0 ? (
            <Empty title="No pool matches" />
          ) : (
            <Empty
              title="No pools yet"
              commands={['raft-nginx pool set shop 10.0.0.8:80 10.0.0.9:80 --check /health']}
            >
              A pool is a list of backends that all gateways share. A site makes its own.
            </Empty>
          )}
        </div>
      )}
      {pager}
    </>
  )
}
