/** Commands and queries a second, with a small database. */

import { besideClients, fill, send } from '../../client.ts'
import { loopback } from '../../load/job.ts'
import { keyAt } from '../../load/requests.ts'
import { VALUE } from '../../servers/cluster.ts'
import type { Session } from '../../session.ts'
import type { Part } from '../part.ts'
import { Accounts, DEPOSIT, KEYS, PATH, SITE } from './accounts.ts'
import { inTurns, type Load, loadText, type Options, Rows } from './rows.ts'
import { startWorkerd } from './workerd.ts'

const FAIL = { path: `${PATH}/fail`, body: '{}', status: 500 }

export async function measureCommands(session: Session, options: Options): Promise<Part> {
  const rows = new Rows()
  const peer = await rows.attempt('workerd', () => startWorkerd(session, session.basePort + 300))
  const accounts = await Accounts.startSmall(session, options)
  const { gatewayPort } = await accounts.leader()
  const deposits = accounts.load({ post: DEPOSIT })
  const disturbed: Load = async seconds => {
    const result = deposits(seconds)
    await besideClients(() => result, [() => send(gatewayPort, FAIL)])
    return result
  }
  const loads = { keys: accounts.load({}), deposits, disturbed }
  const rates = await inTurns(options, {
    ...loads,
    ...(peer && { workerd: accounts.load(peer.deposits) }),
  })
  rows.addRates('commands/s, against writes of keys', rates.deposits, rates.keys, 0.7)
  if (rates.workerd)
    rows.addRates('commands/s, against workerd', rates.deposits, rates.workerd, 1.5)
  rows.addRates(
    'beside a client whose commands throw, against without',
    rates.disturbed,
    rates.deposits,
    0.9,
  )
  return { ...rows.report(), method: `${loadText(options)}; ${peer?.version ?? 'no workerd'}` }
}

export async function measureQueries(session: Session, options: Options): Promise<Part> {
  const rows = new Rows()
  const accounts = await Accounts.startSmall(session, options)
  const leader = await accounts.leader()
  await fill(leader.httpPort, KEYS, keyAt, VALUE)
  const query = { load: 'reads', valueBytes: '{"balance":1000}'.length } as const
  const endpoint = loopback(await accounts.publish())
  const { keys, direct, published } = await inTurns(options, {
    keys: accounts.load({ load: 'reads' }),
    direct: accounts.load({ ...query, get: { path: `${PATH}/balance` } }),
    published: accounts.load({ ...query, endpoint, get: { path: '/balance', host: SITE } }),
  })
  rows.addRates('local queries/s, against reads of keys', direct, keys, 0.5)
  rows.addRates("through a site, against the store's port", published, direct, 0.7)
  return { ...rows.report(), method: loadText(options) }
}
