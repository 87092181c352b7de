/**
 * Refuses a change of redirect rules that would create a redirect loop.
 *
 * Before the leader stores the change, `LoopReviewer` applies it to an index of the rules, and lets
 * a simulated browser (browser.ts) follow example URLs. The browser matches rules in the same order
 * as nginx, and respects their schemes. A change is refused only if the browser actually runs into
 * a loop.
 *
 * The search first tries an example URL of each changed rule. It has a budget of simulated requests
 * (`allowance`), and spends what is left on two more sets of URLs:
 * - The same URLs on each host that has rules of its own.
 * - For a target with captures, such as `/b/$1`, example URLs of the rules whose paths begin with
 *   `/b/`. This finds that `/a/*` → `/b/$1` forms a loop with `/b/page` → `/a/page`.
 *
 * The search is written as generators so that it can pause (`Work`). Each `yield` reports how much
 * work was done.
 *
 * A `Hop` is a URL together with the rule that redirects it. In a URL, an empty host represents any
 * host that has no rules of its own.
 */
import type { Work } from '../../../lib/pure/work.ts'
import { examplesOf } from '../../model/expressions/expression.ts'
import type { Reviewer, RuleRefusal } from '../../model/rules/kind.ts'
import { encodePath } from '../pattern.ts'
import { matchOptionsOf, withNormalizedQuery } from '../pattern-compiler.ts'
import {
  type Hop,
  type RedirectChain,
  resolveTarget,
  SimulatedBrowser,
  splitTarget,
  toNormalizedRequest,
  type Url,
  urlText,
} from './browser.ts'
import { type RedirectEntry, RedirectIndex, type RedirectRule } from './redirect-index.ts'

/** One write may simulate this many requests, plus `REQUESTS_PER_CHANGE` for each changed rule. */
const REQUESTS_MAX = 250_000
const REQUESTS_PER_CHANGE = 6
/** The sample text for a capture. */
const ANY_TEXT = 'x-x'
const HOPS_SHOWN = 6

type Changes = ReadonlyMap<string, RedirectRule | null>

export class LoopReviewer implements Reviewer<RedirectRule> {
  readonly #index = new RedirectIndex()
  /**
   * During a review, the index holds changes that are not stored yet. Real updates that arrive in
   * that time, such as expired rules, wait in this list. It is null outside a review.
   */
  #deferredUpdates: (readonly [id: string, rule: RedirectRule | null])[] | null = null

  update(id: string, rule: RedirectRule | null): void {
    if (this.#deferredUpdates === null) this.#index.update(id, rule)
    else this.#deferredUpdates.push([id, rule])
  }

  *refusal(changes: Changes): Work<RuleRefusal | null> {
    const index = this.#index
    const before = new Map<string, RedirectEntry | undefined>()
    const search = new LoopSearch(index, REQUESTS_MAX + REQUESTS_PER_CHANGE * changes.size)
    let duplicate: RuleRefusal | null = null

    // The changes are applied to the index for the search, and taken back afterwards.
    this.#deferredUpdates = []
    try {
      for (const [id, rule] of changes) {
        before.set(id, index.get(id))
        index.update(id, rule)
        yield 0.5
      }
      for (const [id, old] of before) {
        if (old === undefined) duplicate ??= this.#duplicateQueryRefusal(id)

        // Removing a rule can create a loop too: its URLs now fall through to a broader rule, which
        // may redirect them in a loop. So the URLs of a removed rule are tried as well.
        const entry = index.get(id) ?? old
        if (entry !== undefined) yield* search.tryRule(id, entry)
      }
      yield* search.tryPending()
    } finally {
      for (const [id, entry] of before) {
        index.update(id, entry?.rule ?? null)
        yield 0.5
      }
      for (const [id, rule] of this.#deferredUpdates) index.update(id, rule)
      this.#deferredUpdates = null
    }

    for (const { id, loop } of search.loops) {
      // The index has the stored rules again. If they have the same loop, the change did not cause
      // the loop, and is not refused.
      const withoutChange = yield* new SimulatedBrowser(index, Number.MAX_SAFE_INTEGER).follow(
        (loop[0] as Hop).url,
      )
      if (withoutChange.loop.length === 0) return refusalOf(id, loop, changes)
    }
    return duplicate
  }

  /**
   * Refuses a rule whose query is only another spelling of an existing rule's query, such as
   * `a%20b` for `a+b`. The two rules have different ids, but only the first rule could ever act.
   */
  #duplicateQueryRefusal(id: string): RuleRefusal | null {
    const entry = this.#index.get(id)
    if (entry?.pattern.type !== 'exact' || !id.includes('?')) return null
    const matchKey = ({ pattern: { scheme, port, text } }: RedirectEntry) =>
      `${scheme} ${port} ${withNormalizedQuery(text, false)}`
    // Entries with the same key have the same host, path and normalized query.
    const duplicate = this.#index
      .entriesWithSameKey(entry)
      .find(other => other.rule.to !== entry.rule.to && matchKey(other) === matchKey(entry))
    if (duplicate === undefined) return null
    return [
      id,
      `the rule ${duplicate.pattern.id} has the same query, spelled differently; change or remove that rule`,
    ]
  }
}

/** The search for loops in one write. */
class LoopSearch {
  /** The loops found, each with the changed rule from which the search started. */
  readonly loops: { readonly id: string; readonly loop: readonly Hop[] }[] = []
  readonly #index: RedirectIndex
  readonly #browser: SimulatedBrowser
  /**
   * Further URLs to try while the allowance lasts, each with the changed rule that has led to them.
   */
  readonly #pending: (readonly [id: string, urls: Iterable<Url>])[] = []
  /** The target prefixes, as `HOST PATH`, that `#searchBelow` has already queued. */
  readonly #searchedBelow = new Set<string>()

  constructor(index: RedirectIndex, allowance: number) {
    this.#index = index
    this.#browser = new SimulatedBrowser(index, allowance)
  }

  /** Follows the example URLs of a changed rule, and notes further URLs for `tryPending`. */
  *tryRule(id: string, entry: RedirectEntry): Work<void> {
    for (const url of this.#examplesOf(entry, '')) {
      const { hops } = yield* this.#follow(id, url)
      if (entry.pattern.type === 'exact') continue

      // The example URL may have matched an earlier rule, and so never have reached this rule. So
      // the search also starts from this rule's target.
      if (!hasCaptures(entry)) yield* this.#follow(id, resolveTarget(url, entry.rule.to, []))
      else for (const hop of [{ url, entry }, ...hops]) this.#searchBelow(id, hop)
    }
  }

  *tryPending(): Work<void> {
    for (const [id, urls] of this.#pending) {
      for (const url of urls) {
        if (this.#browser.allowance <= 0) return
        yield* this.#follow(id, url)
      }
      yield 0.5
    }
  }

  *#follow(id: string, url: Url): Work<RedirectChain> {
    const chain = yield* this.#browser.follow(url)
    if (this.#isCertain(chain.loop)) this.loops.push({ id, loop: chain.loop })
    if (url.host === '' && this.#index.hasHosts && chain.hops.length > 0) {
      this.#pending.push([id, this.#onOtherHosts(url, chain)])
    }
    return chain
  }

  /**
   * Whether these hops are a loop that surely stays on our gateways. A target's host may be
   * somebody else's site, where our rules do not apply. A host counts as ours if some rule's
   * pattern names that host, or if the loop has several rules and all redirect to that host.
   */
  #isCertain(loop: readonly Hop[]): boolean {
    const origins = [...new Set(loop.map(({ entry }) => entry))].map(
      ({ rule }) => splitTarget(rule.to)[0],
    )
    if (origins.length === 0 || (origins.length === 1 && /:\d+$/.test(origins[0] ?? '')))
      return false
    if (loop.every(({ url }) => url.host === '' || this.#index.hasRulesForHost(url.host)))
      return true
    return origins.length > 1 && origins.every(origin => origin !== '' && origin === origins[0])
  }

  /**
   * Takes a redirect chain that was followed with the empty host, that is, with only the rules for
   * all hosts. Yields the chain's start URL again for each host whose own rules could send the
   * browser elsewhere.
   */
  *#onOtherHosts(start: Url, { hops, end }: RedirectChain): Generator<Url> {
    // The first URL of the chain is skipped. If a host has its own rule for that URL, that rule was
    // already checked for loops when it was stored.
    const urls = [...hops.slice(1).map(({ url }) => url), end]
    for (const url of urls) {
      if (url.host !== '') {
        yield { ...start, host: url.host }
        return
      }
      // `encoded` is the normalized path, and `key` the normalized query.
      const { encoded, key } = toNormalizedRequest(url)
      for (const host of this.#index.hostsWithRulesFor(encoded, key)) yield { ...start, host }
    }
  }

  /**
   * For a target such as `/b/$1`, queues examples of the rules below `/b/` for `tryPending`. Each
   * prefix is queued only once.
   */
  #searchBelow(id: string, { url, entry }: Hop): void {
    if (!hasCaptures(entry)) return
    const targetPrefix = toNormalizedRequest(
      resolveTarget(url, entry.rule.to.replace(/\$\d.*/, ''), []),
    )
    const name = `${targetPrefix.host} ${targetPrefix.encoded}`
    if (this.#searchedBelow.has(name)) return
    this.#searchedBelow.add(name)
    this.#pending.push([id, this.#examplesBelow(targetPrefix.host, targetPrefix.encoded)])
  }

  /** Yields example URLs of the rules that may match a path that begins with `path`. */
  *#examplesBelow(host: string, path: string): Generator<Url> {
    const expressions = this.#index
      .candidates(host, path, '')
      .filter(({ pattern }) => pattern.type === 'expression')
    for (const entries of [expressions, this.#index.entriesStartingWith(path)]) {
      for (const entry of entries) {
        if (this.#browser.allowance <= 0) return
        this.#browser.allowance -= 0.05
        if (host === '' || ['', host].includes(entry.pattern.host))
          yield* this.#examplesOf(entry, host)
      }
    }
  }

  /**
   * Returns URLs that the rule matches.
   * @param anyHost the host to use if the pattern has none
   */
  #examplesOf({ pattern, rule }: RedirectEntry, anyHost: string): Url[] {
    const { type, text } = pattern
    const asPath = (example: string): string =>
      `/${matchOptionsOf(pattern, rule).isEncoded ? example : encodePath(example)}`
    const plainExample = type === 'exact' ? text : text + ANY_TEXT
    const targets = type === 'expression' ? examplesOf(text).map(asPath) : [plainExample]
    const schemes = pattern.scheme === '' ? this.#index.schemes : [pattern.scheme]
    return targets.flatMap(target => {
      const [, path = '', query = ''] = /^\/*([^?]*)\??(.*)$/s.exec(target) ?? []
      return schemes.map(scheme => {
        const port = pattern.port === (scheme === 'http' ? '80' : '443') ? '' : pattern.port
        return { scheme, host: pattern.host || anyHost, port, path: `/${path}`, query }
      })
    })
  }
}

function hasCaptures({ rule }: RedirectEntry): boolean {
  return /\$\d/.test(rule.to)
}

/** Returns the changed rule to blame, and a message that shows the loop, such as `/a → /b → /a`. */
function refusalOf(startId: string, loop: readonly Hop[], changes: Changes): RuleRefusal {
  const ids = [...new Set(loop.map(({ entry }) => entry.pattern.id))]
  const id = ids.findLast(ruleId => changes.has(ruleId)) ?? startId

  const shown = ({ url }: Hop) =>
    url.host === '' ? urlText(url).replace(/^[^/]*\/\/[^/]*/, '') : urlText(url)
  const showsWholeLoop = loop.length === ids.length && loop.length < HOPS_SHOWN
  const hops = loop.slice(0, showsWholeLoop ? undefined : Math.min(HOPS_SHOWN, ids.length + 2))
  const route = [...hops, ...(showsWholeLoop ? hops.slice(0, 1) : [])].map(shown).join(' → ')

  const others = ids.filter(ruleId => ruleId !== id)
  const advice =
    others.length === 0
      ? 'its target matches the rule again'
      : `change or remove ${others.slice(0, HOPS_SHOWN).join(', ')} first`
  return [
    id,
    `this would create a redirect loop, ${route}${showsWholeLoop ? '' : ' → …'}; ${advice}`,
  ]
}
