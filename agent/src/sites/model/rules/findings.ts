/** Lines of the operator's configuration by which rules do less than they say. `rules check` prints them. */

import { z } from 'zod'
import type { Json } from '../../../lib/pure/json-type.ts'
import type { HostNginx } from '../../../nginx/config/host-nginx.ts'
import type { Directive } from '../../../nginx/config/syntax.ts'

export const FINDINGS_PATH = '/v1/rules/findings'
/** Of a line in `http {}` or `stream {}` that may harm the sites, which inherit it. */
export const INHERITED_TOPIC = 'inherited'
export const FINDINGS_MAX = 100
const FINDING_CHARS_MAX = 600
/** How long an agent waits for its compiler to read the configuration. */
export const FINDINGS_MS = 8_000

const text = z.string().max(FINDING_CHARS_MAX)

export const finding = z
  .object({
    topic: z
      .string()
      .max(20)
      .describe(
        'placement, pool, traffic, listen, inherited, or proxy for the address of visitors.',
      ),
    file: text,
    line: z.int().min(1),
    problem: text,
    remedy: text,
    isAdvisory: z.boolean().optional().describe('It only gives a warning, also in strict mode.'),
  })
  .meta({ id: 'Finding' })

export const memberFindings = z.object({
  node: z.string(),
  findings: z
    .array(finding)
    .nullable()
    .describe(`The first ${FINDINGS_MAX}. null: the configuration was not checked.`),
  failure: z.string().describe('Why it was not checked; else empty.'),
  lack: z
    .string()
    .describe('Why nginx lacks what needs a reload, such as the trusted proxies; else empty.'),
  isReloading: z.boolean().describe('The compiler is going to end that lack by a reload.'),
})

export type Finding = Json<typeof finding>
export type MemberFindings = Json<typeof memberFindings>

export function findingText({ file, line, problem, remedy }: Finding): string {
  return `${file}:${line}: ${problem}; ${remedy}`
}

/** None if the operator has marked the directive as intended. */
export function findingAt(
  nginx: HostNginx,
  directive: Directive,
  { topic, problem, remedy }: Omit<Finding, 'file' | 'line'>,
): Finding[] {
  if (nginx.isIntended(directive)) return []
  const cut = (words: string): string => words.slice(0, FINDING_CHARS_MAX)
  const line = nginx.lineOf(directive)
  return [{ topic, file: cut(directive.file), line, problem: cut(problem), remedy: cut(remedy) }]
}

/** Without repetitions: several servers may include one file, and several sites inherit one line. */
export function distinctFindings(findings: readonly Finding[]): Finding[] {
  return [...new Map(findings.map(finding => [findingText(finding), finding])).values()]
}
