/**
 * Reads Ghost's `redirects.yaml` for `raft-nginx redirect import`. formats.ts loads this file, and
 * with it the YAML library, only when it is needed. The format has a section for each status:
 *
 *     301:
 *       /old: /new
 *     302:
 *       ^/post/([0-9]+)$: /blog/$1
 */

import { isMap, isScalar, LineCounter } from 'yaml'
import { parseYaml } from '../../../lib/os/bounded-yaml.ts'
import { NESTING_MAX } from '../../../lib/pure/nesting.ts'
import { ghostRedirects } from './cms.ts'
import { type ParsedFile, tryConvertLine } from './redirect.ts'

/** An import has at most as many changes. */
const LIMITS = { levels: NESTING_MAX, values: 1_000_000 }

/** @throws Error if the file is not valid YAML, or has other sections */
export function readGhostYaml(text: string): ParsedFile {
  const lineCounter = new LineCounter()
  const [document, second] = parseYaml(text, lineCounter, LIMITS)
  const { contents, errors = [] } = document ?? {}
  const placeAt = (offset = 0) => `line ${lineCounter.linePos(offset).line}`
  if (errors[0] !== undefined) throw new Error(`${placeAt(errors[0].pos[0])}: ${errors[0].message}`)
  if (second !== undefined) throw new Error(`${placeAt(second.range[0])}: a second document begins`)
  if (!isMap(contents)) throw new Error('the file must have the sections 301: and 302:')

  const textOf = (node: unknown) => (isScalar(node) ? String(node.value) : '')
  const lines = contents.items.flatMap(({ key: code, value: section }) => {
    const isEmpty = isScalar(section) && textOf(section) === ''
    if (!/^30[12]$/.test(textOf(code)) || !(isMap(section) || isEmpty))
      throw new Error(
        `${placeAt(code.range[0])}: expected a section "301:" or "302:" with lines such as "/old: /new"`,
      )

    const status = Number(textOf(code))
    return (isMap(section) ? section.items : []).map(({ key, value }) => {
      const from = textOf(key)
      const to = textOf(value)
      // Ghost tries temporary redirects before permanent ones. The import tries lower ranks first,
      // so the negated status puts 302 before 301.
      const read = () =>
        ghostRedirects(from, to, status).map(redirect => ({ ...redirect, rank: [-status] }))
      // `tryConvertLine` catches an error of `read`, and keeps it as the error of this line alone.
      return tryConvertLine(placeAt(isScalar(key) ? key.range?.[0] : 0), [from, to], read)
    })
  })
  // `firstWins` says that Ghost uses the first of two redirects with the same source.
  return { tool: 'Ghost', firstWins: true, lines, notes: [] }
}
