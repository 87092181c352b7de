/**
 * The command `raft-nginx explain URL`. It asks an agent how its gateway would handle a request
 * (explain.ts), and prints the request, one row for each step and each backend, and the outcome.
 */
import { jsonRequest, parseBody } from '../../cli/client.ts'
import type { Command } from '../../cli/command.ts'
import { type Context, formatTable, joinLines, printResult } from '../../cli/context.ts'
import { EXPLAIN_PATH, type ExplainStep, type Explanation, type Outcome } from '../model/explain.ts'

interface Options {
  readonly gateway?: string
  readonly from?: string
  readonly method?: string
  readonly header?: string[]
}

/** The mark in the first column of a step, which `EPILOGUE` explains. */
const MARKS: Readonly<Record<ExplainStep['effect'], string>> = {
  passes: '',
  'may-answer': '?',
  answers: '!',
}

const EPILOGUE = `
It sends no request, and counts nothing. In the output, ! marks the step that
answers, and ? one that may. The exit status is 0 also for a refusal.`

export function addExplainCommand(program: Command): void {
  program
    .command('explain')
    .description('show which site, rules, pool and certificate would handle a request')
    .argument('<url>', 'without a scheme: https; also tcp://NAME:PORT and udp://NAME:PORT')
    .option('--from <address>', 'the address that connects (default: one that is on no list)')
    .option('--gateway <edge>', 'ask this edge, through a voter (default: the agent that is asked)')
    .option('--method <method>', 'such as POST (default: GET)')
    .option(
      '--header <line>',
      "such as 'Cookie: beta=1'; may be repeated",
      (line: string, all: string[] = []) => [...all, line],
    )
    .addHelpText('after', EPILOGUE)
    .examples(
      'raft-nginx explain https://shop.example/login --from 203.0.113.9',
      "raft-nginx explain shop.example/api --method POST --header 'X-Canary: yes'",
    )
    .reads(explain)
}

async function explain(context: Context, url: string, { header, ...rest }: Options): Promise<void> {
  // A read-only command may not send a POST by default. This POST changes nothing, so `mayWrite`
  // allows it.
  const client = context.client.with({ mayWrite: true })
  const request = jsonRequest('POST', EXPLAIN_PATH, { url, ...rest, headers: header })
  const result = parseBody<Explanation>(await client.expect({ ...request, repeatable: true }))
  printResult(context, result, textOf(result))
}

function textOf({ method, url, from, gateway, steps, servers, outcome }: Explanation): string {
  const request = url.startsWith('http') ? `${method} ${url}` : url
  const head = `${request}${from ? ` from ${from}` : ''}, on ${gateway}`

  const rows = [...steps.map(stepRow), ...backendRows(servers)]
  const table = rows.length > 0 ? formatTable(rows).split('\n') : []

  const lastLine = `${verdictText(outcome)}: ${causeText(outcome, steps.at(-1))}`
  return joinLines([head, ...table, lastLine])
}

function stepRow({ stage, effect, text, rule }: ExplainStep): string[] {
  // A step's `stage` is its label, such as `site` or `access`. The API calls backends `servers`.
  const label = stage === 'servers' ? 'backends' : stage
  // The text of a rule's step may begin with the rule's kind, which the label already shows.
  const repeatsLabel = rule !== null && text.startsWith(`${stage} `)
  return [MARKS[effect], label, repeatsLabel ? text.slice(stage.length + 1) : text]
}

function backendRows(servers: Explanation['servers']): string[][] {
  const hasSeveralPools = new Set(servers.map(({ pool }) => pool)).size > 1
  return servers.map(({ pool, address, state, takesRequests }) => {
    const name = hasSeveralPools ? `${address} in ${pool}` : address
    return ['', 'backend', `${name}: ${state}${takesRequests ? '' : '; gets no requests'}`]
  })
}

function verdictText({ kind, status, location }: Outcome): string {
  if (kind === 'redirect') return `${status} to ${location}`
  if (kind !== 'refused') return 'served'
  return status ? `refused with ${status}` : 'refused'
}

/**
 * Returns the cause for the last line, which is the outcome's text. If the table's last row already
 * has that text, only the name of the rule is returned.
 */
function causeText({ text }: Outcome, lastStep: ExplainStep | undefined): string {
  if (!lastStep?.rule) return text
  const { kind, id } = lastStep.rule
  return kind === lastStep.stage && lastStep.text === text ? `${kind} ${id}` : text
}
