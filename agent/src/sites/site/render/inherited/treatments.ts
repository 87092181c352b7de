/** Applies table.ts to the lines of the operator's `http {}` or `stream {}`. */

import { type Directive, shown } from '../../../../nginx/config/syntax.ts'
import type { Neighbours } from '../../../compiler/operator/neighbours.ts'
import { contains, directive, type Statements } from '../../../compiler/output/directives.ts'
import { verbatim } from '../../../compiler/output/values.ts'
import type { Statement } from '../../../model/rules/directives.ts'
import { type Finding, INHERITED_TOPIC } from '../../../model/rules/findings.ts'
import type { Site } from '../../../model/sites/site.ts'
import { type Heir, IN_HTTP, IN_STREAM, type Named, type Treatment } from './table.ts'

type Block = 'http' | 'stream'

const MODULES = ['proxy', 'grpc', 'fastcgi', 'uwsgi']
const REMEDY = 'move it into your own server blocks'
const TABLES = { http: byName(IN_HTTP), stream: byName(IN_STREAM) }

/** Empty for a directive that the table lacks. A whole name wins over one that ends in `*`. */
export function treatmentsOf(block: Block, name: string): readonly Treatment[] {
  const table = TABLES[block]
  let found = table.get(name)
  for (let length = name.length; found === undefined && length > 0; length--)
    found = table.get(`${name.slice(0, length)}*`)
  return found ?? []
}

/** What the sites in one block of the operator's configuration do about its lines. */
export class Inheritance {
  /** For each site's `server` block. nginx reads these lines when it loads, so they cost a request nothing. */
  readonly resets: Statements
  /** Of a thousand `deny` lines, only the first is named. */
  readonly #named: (readonly [line: Directive, treatment: Named])[] = []

  constructor(block: Block, lines: readonly Directive[]) {
    const resets: Statement[] = []
    const seen = new Map<string, readonly Treatment[]>()
    for (const line of lines) {
      const values = line.args.join(' ')
      const open = seen.get(line.name) ?? treatmentsOf(block, line.name)
      const met = open.filter(treatment => applies(treatment, values))
      seen.set(
        line.name,
        open.filter(treatment => !met.includes(treatment)),
      )
      for (const treatment of met) {
        if (treatment.kind === 'named') this.#named.push([line, treatment])
        if (treatment.kind === 'reset')
          resets.push(directive(treatment.by ?? line.name, verbatim(treatment.value)))
      }
    }
    this.resets = resets
  }

  /** Names the lines that may harm this site. */
  findings(site: Site, statements: Statements, neighbours: Neighbours): Finding[] {
    const heir: Heir = { site, has: name => contains(statements, name) }
    return this.#named.flatMap(([line, { problem, concerns, isAdvisory }]) => {
      const [module = ''] = line.name.split('_')
      const isUnused = MODULES.includes(module) && !heir.has(`${module}_pass`)
      if (isUnused || concerns?.(heir) === false) return []
      const found = neighbours.findingAt(line, `${shown(line)} ${problem}`, REMEDY, INHERITED_TOPIC)
      return isAdvisory ? found.map(finding => ({ ...finding, isAdvisory })) : found
    })
  }
}

function applies(treatment: Treatment, values: string): boolean {
  if (treatment.kind === 'reset') return values !== treatment.value
  return treatment.kind === 'named' && (treatment.values?.test(values) ?? values !== 'off')
}

/** An earlier row wins. */
function byName(rows: typeof IN_HTTP): Map<string, readonly Treatment[]> {
  const entries = rows.flatMap(([names, ...treatments]) =>
    names
      .split(/\s+/)
      .flatMap(name => (name[0] === '*' ? MODULES.map(module => module + name.slice(1)) : name))
      .map(name => [name, treatments] as const),
  )
  return new Map(entries.toReversed())
}
