/**
 * Cache purges. A purge deletes no file: it gives its URLs a new generation, which is part of nginx's cache key
 * (njs/src/rules/handlers/generation.ts). Besides the rows of patterns:
 *
 *     purge tag:products    the generation of a tag
 *     purge                 the head of the patterns, then the newest generation of any tag
 */
import { z } from 'zod'
import {
  COMMON_FIELDS,
  type Compiler,
  parsedBy,
  type RowChanges,
  type RuleKind,
} from '../../../model/rules/kind.ts'
import { nativePurges } from '../compiled/native-purges.ts'
import { AlikeExpressions } from '../expressions/alike.ts'
import { decodePath, parsePattern, widened } from '../pattern.ts'
import {
  expressionFault,
  expressionWarnings,
  newExpressionParts,
  PatternCompiler,
} from '../pattern-compiler.ts'
import { SITE_OF_PATTERN } from '../pattern-rights.ts'

const TAG = 'tag:'

const schema = z.strictObject({
  ...COMMON_FIELDS,
  generation: z.int().min(0).default(0).describe('chosen by the leader at each write'),
})
type Purge = z.output<typeof schema>

/**
 * Normalizes the URL of a purge. A cache may have a page under any scheme and port, so a purge has
 * neither. A site without a path means all its pages.
 */
function parseUrl(text: string): string {
  const site = /^(?:https?:\/\/)?([^/~?]*)$/i.exec(text)?.[1]
  // nginx compares all bytes that are not UTF-8 as one character.
  const asCompared = (escapes: string) =>
    decodePath(escapes).includes('\ufffd') ? encodeURIComponent(decodePath(escapes)) : escapes
  const isExpression = /^(?:https?:\/\/)?[^/]*~/i.test(text)
  const url = isExpression ? text : text.replace(/(?<!\?.*)(?:%[89a-f][\da-f])+/gi, asCompared)
  // Release 1.1.0 stored a dotless host with `http:`.
  return widened(parsePattern(site === undefined ? url : `http://${site}/*`)).replace(
    /^\*:/,
    'http:',
  )
}

function parseScope(text: string): string {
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
      yield [name, name === 'purge' && this.#tags.size > 0 ? `${text ?? '000000'}${newest}` : text]
    }
  }
}

export const PURGE: RuleKind<Purge> = {
  name: 'purge',
  id: parsedBy(parseScope).describe('a host name, a pattern as for redirects, or tag:NAME'),
  schema: schema.meta({ id: 'PurgeRule', description: 'Gives cached pages a new cache key.' }),
  // No site owns a tag, because all sites share the tags.
  scope: {
    kind: 'site',
    names: (id, rule) => (id.startsWith(TAG) ? [] : SITE_OF_PATTERN.names(id, rule)),
  },
  summary: ({ generation }) => (generation === 0 ? 'not purged' : `generation ${generation}`),
  fault({ off }, id) {
    if (off) return 'a purge cannot be switched off, because the purged pages would be served again'
    return id.startsWith(TAG) ? null : expressionFault(parsePattern(id), {})
  },
  warnings: (_, id) => (id.startsWith(TAG) ? [] : expressionWarnings({}, id)),
  newParts: (_, id) => (id.startsWith(TAG) ? [] : newExpressionParts({}, id)),
  reviewer: () => new AlikeExpressions(),
  // A count-only purge keeps an earlier purge, because replacing it would bring purged pages back.
  // A smaller group would do the same.
  complete(rule, { old, serial }) {
    const { group, ...forAll } = rule
    if (!rule.dryRun) return { ...(old && old.group !== group ? forAll : rule), generation: serial }
    return old?.generation ? old : { ...rule, generation: 0 }
  },
  native({ rules }) {
    const urls = new Map([...rules].filter(([id]) => !id.startsWith(TAG)))
    return nativePurges(urls, urls.size < rules.size)
  },
  compiler: () => new PurgeCompiler(),
}
