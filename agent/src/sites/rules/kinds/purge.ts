/**
 * Defines the rule kind `purge` (`raft-nginx purge`), whose id is a pattern of URLs or `tag:NAME`.
 * A purge deletes no file. It gives its pages a new cache generation, a number that is part of
 * nginx's cache key (njs/src/rules/handlers/generation.ts).
 *
 * Patterns are compiled into nginx's shared memory in the same way as for redirects
 * (../pattern-compiler.ts). Purges of tags use these rows, of which the second is called the head:
 *
 *     purge tag:products    the generation of this tag
 *     purge                 the six digits that summarize the patterns, then the newest
 *                           generation of any tag
 */
import { z } from 'zod'
import {
  COMMON_FIELDS,
  type Compiler,
  parsedBy,
  type RowChanges,
  type RuleKind,
} from '../../model/rules/kind.ts'
import { nativePurges } from '../compiled/native-purges.ts'
import { ExpressionStartReviewer } from '../expressions/alike.ts'
import { decodePath, idWithoutSchemeAndPort, parsePattern } from '../pattern.ts'
import { expressionFault, expressionWarnings, PatternCompiler } from '../pattern-compiler.ts'
import { PATTERN_SITE_SCOPE } from '../pattern-rights.ts'

const TAG = 'tag:'

const schema = z.strictObject({
  ...COMMON_FIELDS,
  generation: z
    .int()
    .min(0)
    .default(0)
    .describe('part of the cache key; the leader chooses it at each write'),
})
type Purge = z.output<typeof schema>

/**
 * Normalizes the URL of a purge. The scheme and the port are dropped, because a purge applies to
 * the page under every scheme and port. A host without a path means all pages of that host.
 */
function parseUrl(text: string): string {
  const bareHost = /^(?:https?:\/\/)?([^/~?]*)$/i.exec(text)?.[1]

  // When njs decodes a request's path, every byte that is not UTF-8 becomes U+FFFD. The same is
  // done to the pattern here, so that the two still match.
  const asCompared = (escapes: string) =>
    decodePath(escapes).includes('\ufffd') ? encodeURIComponent(decodePath(escapes)) : escapes
  const isExpression = /^(?:https?:\/\/)?[^/]*~/i.test(text)
  const url = isExpression ? text : text.replace(/(?<!\?.*)(?:%[89a-f][\da-f])+/gi, asCompared)

  // `idWithoutSchemeAndPort` writes a host without a dot as `*://intranet`. Release 1.1.0 stored
  // such a host as `http://intranet`, and purges keep that id.
  return idWithoutSchemeAndPort(
    parsePattern(bareHost === undefined ? url : `http://${bareHost}/*`),
  ).replace(/^\*:/, 'http:')
}

function parsePurgeId(text: string): string {
  if (!text.startsWith(TAG)) return parseUrl(text)
  if (/^tag:[!-+\--~]{1,200}$/.test(text)) return text.toLowerCase()
  throw new Error('a tag must have 1 to 200 ASCII characters, without spaces and commas')
}

class PurgeCompiler implements Compiler<Purge> {
  readonly #patterns = new PatternCompiler('purge', ({ generation }: Purge) => generation)
  readonly #tags = new Map<string, number>()
  readonly #changedTags = new Map<string, string | null>()

  update(id: string, rule: Purge | null): void {
    if (!id.startsWith(TAG)) {
      this.#patterns.update(id, rule)
      return
    }
    if (rule === null) this.#tags.delete(id)
    else this.#tags.set(id, rule.generation)
    this.#changedTags.set(`purge ${id}`, rule && String(rule.generation))
  }

  *compile(): RowChanges {
    yield* this.#changedTags
    this.#changedTags.clear()
    const newest = [...this.#tags.values()].reduce((a, b) => Math.max(a, b), 0)
    for (const [name, text] of this.#patterns.compile()) {
      const isHeadWithTags = name === 'purge' && this.#tags.size > 0
      // Without purges of patterns, the head has no text yet, and its six digits are all 0.
      yield [name, isHeadWithTags ? `${text ?? '000000'}${newest}` : text]
    }
  }
}

export const PURGE: RuleKind<Purge> = {
  name: 'purge',
  id: parsedBy(parsePurgeId).describe('a host name, a pattern as for redirects, or tag:NAME'),
  schema: schema.meta({ id: 'PurgeRule', description: 'Gives cached pages a new cache key.' }),
  // A token with the scope `site:NAME` may purge that host's URLs. It may not purge tags, because
  // all sites share them.
  scope: {
    kind: 'site',
    names: (id, rule) => (id.startsWith(TAG) ? [] : PATTERN_SITE_SCOPE.names(id, rule)),
  },
  summary: ({ generation }) => (generation === 0 ? 'not purged' : `generation ${generation}`),
  // `fault` returns why a rule is invalid, or null. The `{}` here and below stands for the options
  // of a redirect, such as `ignoreCase`, which a purge does not have.
  fault({ off }, id) {
    if (off) return 'a purge cannot be switched off, because the purged pages would be served again'
    return id.startsWith(TAG) ? null : expressionFault(parsePattern(id), {})
  },
  warnings: (_, id) => (id.startsWith(TAG) ? [] : expressionWarnings({}, id)),
  // The reviewer warns if too many regular expressions begin with the same text.
  reviewer: () => new ExpressionStartReviewer(),
  // The leader chooses the new cache generation here: `serial`, a number that grows with each
  // change. A new purge replaces the stored purge with the same id, and must never bring purged
  // pages back. So there are two special cases. If the two purges are for different groups of
  // gateways, the new one applies to all gateways. If the new purge is count-only (`dryRun`), the
  // stored purge stays as it is.
  complete(rule, { old, serial }) {
    const { group, ...withoutGroup } = rule
    const changesGroup = old && old.group !== group
    if (!rule.dryRun) return { ...(changesGroup ? withoutGroup : rule), generation: serial }
    return old?.generation ? old : { ...rule, generation: 0 }
  },
  // `native` renders the static configuration.
  native({ rules }) {
    const urls = new Map([...rules].filter(([id]) => !id.startsWith(TAG)))
    return nativePurges(urls, urls.size < rules.size)
  },
  compiler: () => new PurgeCompiler(),
}
