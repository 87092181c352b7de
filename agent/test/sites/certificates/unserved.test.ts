// tier: rest

/** Which sites a gateway reports because its nginx does not have their certificate. */
import t from 'tap'
import { siteDigest } from '../../../src/sites/certificates/compiled/messages.ts'
import {
  type GatewayFacts,
  GRACE_MS,
  UnservedSites,
} from '../../../src/sites/certificates/sites/unserved.ts'

const SITES: GatewayFacts['sites'] = new Map([
  ['in-memory.test', {}],
  ['earlier-file.test', {}],
  ['not-issued.test', {}],
  ['other-group.test', {}],
  ['missing.test', {}],
  ['half.test', { aliases: ['in-memory.test'] }],
])
const running = [...SITES.keys()].filter(id => id !== 'other-group.test')

/** The fingerprint of a certificate is its name. */
function factsWith(served: string[]): GatewayFacts {
  const certificateOf = (name: string) =>
    name === 'not-issued.test' ? undefined : { fingerprint: name }
  return {
    sites: SITES,
    isStuck: false,
    certificates: { served: certificateOf } as GatewayFacts['certificates'],
    report: { served, problem: 'the disk is full' },
    generation: {
      served: [],
      fixed: [['earlier-file.test', 'old']],
      sites: running.map(id => siteDigest([id])),
    },
  }
}

t.test('a certificate that stays missing is a problem, until it arrives', async t => {
  const unserved = new UnservedSites()
  const facts = factsWith(['in-memory.test'])
  const problem =
    "nginx does not have the site's certificate, so TLS handshakes fail: the disk is full"
  t.strictSame(unserved.problems(facts, 0), [])
  t.strictSame(unserved.problems(facts, GRACE_MS - 1), [])
  t.strictSame(unserved.problems(facts, GRACE_MS), [
    {
      sites: ['missing.test'],
      isServed: false,
      problem,
      reason: 'certificate-missing',
      subjects: [],
    },
    { sites: ['half.test'], isServed: true, problem, reason: 'certificate-missing', subjects: [] },
  ])
  t.strictSame(unserved.problems(factsWith([...SITES.keys()]), 2 * GRACE_MS), [])
  t.strictSame(unserved.problems(facts, 3 * GRACE_MS), [], 'the grace period starts again')
})

t.test('without a report of the compiler, only a stuck agent knows of a problem', async t => {
  const sitesOf = (isStuck: boolean) => {
    const unserved = new UnservedSites()
    const sites = new Map([['missing.test', {}]])
    const facts = { ...factsWith([]), sites, generation: null, isStuck }
    unserved.problems(facts, 0)
    return unserved.problems(facts, GRACE_MS).flatMap(problem => problem.sites)
  }
  t.strictSame(sitesOf(true), ['missing.test'])
  t.strictSame(sitesOf(false), [])
})
