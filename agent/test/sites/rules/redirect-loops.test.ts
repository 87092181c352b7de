// tier: rest

/** Writes of redirects that the leader refuses because of other rules. */
import t from 'tap'
import { messageOf } from '../../../src/lib/pure/error-message.ts'
import { finish } from '../../../src/lib/pure/work.ts'
import { RULE_KINDS } from '../../../src/main/rule-kinds.ts'
import { RuleSet } from '../../../src/sites/changes/active/rule-set.ts'
import { ChangePlan } from '../../../src/sites/changes/plan/change-plan.ts'
import { sized } from '../../tier.ts'

class Leader {
  readonly rules = new RuleSet(RULE_KINDS)
  /** of the last write */
  warnings: readonly string[] = []
  #serial = 0

  /** @param lines `PATTERN TARGET FLAG…`, or a pattern alone to remove it @returns the refusal, or '' */
  write(lines: readonly string[]): string {
    const plan = new ChangePlan(this.rules, this.#serial, 0)
    try {
      for (const [id = '', to, ...flags] of lines.map(line => line.split(' '))) {
        const rule = to ? { to, ...Object.fromEntries(flags.map(flag => [flag, true])) } : null
        plan.add({ kind: 'redirect', id, rule })
      }
      finish(plan.finish())
    } catch (error) {
      return messageOf(error)
    }
    this.#serial = plan.serial
    this.warnings = plan.warnings
    for (const [name, rule] of plan.writes)
      this.rules.put(name, rule && { index: 1, json: () => rule })
    return ''
  }

  /** As release 1.1.0 has stored it. */
  store(id: string, to: string): void {
    this.rules.put(`redirect/${id}`, {
      index: 1,
      json: (): object => ({ to, order: this.#serial++ }),
    })
  }
}

t.test(
  'the rule that closes a loop is refused, whichever it is, and so is an import of all',
  async t => {
    for (const loop of [
      ['/a /b', '/b /a'],
      ['/a /b', '/b /c?x=1', '/c /a#top'],
      ['/a /B', '/b /%61 ignoreCase'],
      ['/a?p=1 /b?q=a+b', '/b?q=a%20b /a?p=1'],
      ['/a/* /b/$1', '/b/* /a/$1'],
      ['/a/* /b/more/$1', '/b/* /a/$1'],
      ['/a/* /b/$1', '/b/page /a/page'],
      ['/a/* /b/$1', '/b/* /c/$1', '/c/page /d/page', '/d/* /a/$1'],
      ['/a/* /b', '/b /a/page'],
      ['~^/p/(\\d+)$ /q/$1', '~^/(?:q|r)/(\\d+)$ /p/$1'],
      ['/a/* /b/$1', '~^/b/(\\d+)\\.html$ /a/$1.html'],
      ['~^/(.+)/$ /$1', '/docs /docs/'],
      ['/a /b', 'shop.example/b /a'],
      ['/a https://shop.example/b', 'shop.example/b /a'],
      ['/a https://shop.example/b', '/b https://shop.example/a'],
      ['a.example/* https://b.example/$1', 'b.example/* https://a.example/$1'],
      ['a.example/* https://b.example/$1', 'b.example/page http://a.example:8080/page'],
      ['http://a.example/* https://a.example/$1', 'https://a.example/old http://a.example/old'],
      ['~^/(.*)$ /en/$1'],
      ['/a /x/../a'],
      ['a.example/a/* https://a.example/a/b/$1'],
    ]) {
      t.match(new Leader().write(loop), 'a redirect loop', loop.join())
      for (const last of loop) {
        const leader = new Leader()
        t.equal(leader.write(loop.filter(line => line !== last)), '')
        t.match(leader.write([last]), 'a redirect loop', `${last} after ${loop}`)
      }
    }
    t.equal(
      new Leader().write(['/winter /sale', '/sale /winter']),
      'redirect "/sale": this would create a redirect loop, /winter → /sale → /winter; change or remove /winter first',
    )
  },
)

t.test('what only looks like a loop is accepted', async t => {
  for (const lines of [
    ['/a /b', '/b /c'],
    ['/a /b', '/b /a dryRun'],
    ['/a /b', '/b /a off'],
    ['/a /B', '/b /a'],
    ['/a /b', '/b?old=1 /a dropQuery'],
    ['a.example/a /b', 'b.example/b /a'],
    ['http://a.example/a /b', 'https://a.example/b /a'],
    ['/blog https://blog.example/', '/ /blog'],
    ['/docs/* https://docs.example/docs/v2/$1'],
    ['/* /closed', '/old /closed'],
    ['a.example/* https://a.example/$1', 'www.a.example/* https://a.example/$1'],
    ['~^/(.*)_(.*)$ /$1-$2'],
    ['/b/page /end', '/b/* /a/$1', '/a/page /b/page'],
  ]) {
    t.equal(new Leader().write(lines), '', lines.join())
  }
})

t.test('a loop is refused when a rule begins to act or an exception ends', async t => {
  const leader = new Leader()
  t.equal(
    leader.write(['/b/page /end', '/b/* /a/$1', '/a/page /b/page', '/end /b/page dryRun']),
    '',
  )
  t.match(leader.write(['/end /b/page']), 'a redirect loop')
  t.match(leader.write(['/b/page']), 'a redirect loop')
  t.equal(leader.write(['/b/page', '/a/page']), '')
})

t.test('a stored loop blocks no write', async t => {
  const leader = new Leader()
  leader.store('/a', '/b')
  leader.store('/b', '/a')
  for (const line of ['/c /d', '/e /a', '/x/* /$1', '/a /b dropQuery', '/a'])
    t.equal(leader.write([line]), '', line)
  t.match(leader.write(['/a /b']), 'a redirect loop')
})

t.test('a rule is not hidden by another spelling of its pattern', async t => {
  const leader = new Leader()
  leader.store('shop.example/a', '/former')
  leader.store('http://intranet/a', '/former')
  t.equal(leader.write(['http://intranet/a /both']), '')
  t.equal(
    leader.write(['https://shop.example/a /new', 'http://intranet/b /new', '/p?s=%d0%bc /1']),
    '',
  )
  t.match(leader.rules.activeRule('redirect/https://shop.example/a'), { order: -1 })
  t.match(leader.rules.activeRule('redirect/http://intranet/b'), { httpOnly: true })
  t.match(leader.write(['/p?s=%D0%BC /2']), 'spelled differently')
})

t.test('expressions that begin alike are counted across writes', async t => {
  const leader = new Leader()
  t.equal(
    leader.write(Array.from({ length: 500 }, (_, at) => `~/p${at}$ https://new.example/`)),
    '',
  )
  t.equal(leader.write(['~/more$ /n', '~/p0$', '~/p1$ /n', '~^/other/ /n']), '')
  t.strictSame(leader.warnings, [])
  t.equal(leader.write(['~/further$ /n']), '')
  t.match(leader.warnings, ['over 500 regular expressions'])
})

t.test('an expression for the bounded matcher is followed too', async t => {
  t.match(new Leader().write(['~^/a(/\\w+/?)+$ /b', '/b /a/x']), 'a redirect loop')
})

t.test('a long chain is followed once', async t => {
  const length = sized(1_000, 20_000)
  const chain = Array.from({ length }, (_, at) => `/p${at} /p${at + 1}`)
  t.match(new Leader().write([...chain, `/p${length} /p0`]), 'a redirect loop')
  const leader = new Leader()
  t.equal(leader.write(chain.reverse()), '')
  t.match(leader.write([`/p${length} /p0`]), 'a redirect loop')
})
