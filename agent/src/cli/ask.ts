/** Questions at the terminal: before a change that may be a mistake, and for a secret. Scripts are never asked. */
import { createInterface } from 'node:readline'
import { failure } from './command-error.ts'
import type { Context } from './context.ts'

export interface YesOption {
  readonly yes?: boolean | undefined
}

export const YES_OPTION = ['--yes', 'do not ask at a terminal'] as const

/** For commands that were released without a question: a script under `ssh -t` has a terminal too. They ask in strict mode only. */
export async function askIfStrict(
  context: Context,
  question: string,
  options: YesOption,
): Promise<void> {
  if (mayAsk(context, options) && (await context.checks.isStrict()))
    await askTerminal(context, question, options)
}

/**
 * For a command that changes all keys with a prefix. An empty one is mostly a variable that a script has not set.
 * @param verb such as `Remove` @throws CommandError in strict mode, or unless the operator agrees
 */
export async function confirmEmptyPrefix(
  context: Context,
  prefix: string,
  verb: string,
  options: YesOption,
): Promise<void> {
  if (prefix !== '' || options.yes) return
  const warning =
    'the prefix is empty, so this covers all keys; is a variable of your shell not set?'
  await context.checks.warnOrRefuse([warning], '--yes')
  await askTerminal(context, `${verb} all keys?`, options)
}

export const ALL_KEYS_OPTION = ['--yes', 'accept an empty prefix, which covers all keys'] as const

export function mayAsk({ stdin, stderr, preview }: Context, { yes }: YesOption): boolean {
  return !yes && !preview && stdin.isTTY === true && stderr.isTTY === true
}

/** @param question a sentence, such as `Remove the whole pool shop?` @throws CommandError unless the operator agrees */
export async function askTerminal(
  context: Context,
  question: string,
  options: YesOption,
): Promise<void> {
  if (!mayAsk(context, options)) return
  const { stdin, stderr } = context
  stderr.write(`${question} [y/N] `)
  const lines = createInterface({ input: stdin, terminal: false })
  const { value = '' } = await lines[Symbol.asyncIterator]().next()
  lines.close()
  if (!/^y(?:es)?$/i.test(value.trim())) throw failure('nothing was changed')
}

/** One line of standard input. A terminal gets the prompt, and does not show what is typed. Empty if there is none. */
export async function readSecretLine({ stdin, stderr }: Context, prompt: string): Promise<string> {
  const terminal = stdin.isTTY === true
  // Without an output, readline does not echo.
  const lines = createInterface({ input: stdin, terminal })
  if (terminal) stderr.write(prompt)
  const { value = '' } = await lines[Symbol.asyncIterator]().next()
  lines.close()
  if (terminal) stderr.write('\n')
  return value.trim()
}
