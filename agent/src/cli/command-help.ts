/** What the command line says about itself: the source of completion, the manual page and the reference. */
import { USAGE as RENDER_USAGE } from '../nginx/render/command-line.ts'
import type { Command, Effect } from './command.ts'
import { examplesText, FULL_HELP } from './help-layout.ts'

export interface CommandHelp {
  /** such as `raft-nginx kv set` */
  readonly path: string
  /** the path with every combination of aliases */
  readonly spellings: readonly string[]
  readonly aliases: readonly string[]
  readonly effect: Effect | null
  readonly usage: string
  readonly description: string
  /** arguments and options, each with its description */
  readonly terms: readonly (readonly [string, string])[]
  /** text that is laid out already, such as examples */
  readonly notes: string
  /** what may follow it: subcommands and their aliases, or values of its first argument */
  readonly words: readonly string[]
  readonly flags: readonly string[]
  readonly flagsWithValue: readonly string[]
}

/** A command, then all commands below it in the order of `--help-all`, for which the program must be made. */
export function helpOf(command: Command, parents: readonly string[] = ['']): CommandHelp[] {
  const help = command.createHelp()
  const spellings = parents.flatMap(parent =>
    namesOf(command).map(name => `${parent} ${name}`.trim()),
  )
  const [path = ''] = spellings
  const options = help.visibleOptions(command).filter(({ long }) => long !== FULL_HELP)
  // These two pass their options on to the renderer.
  const passedOn = /nginx (?:render|check)$/.test(path) ? RENDER_USAGE : ''
  const own: CommandHelp = {
    path,
    spellings,
    aliases: command.aliases(),
    effect: command.effect,
    usage: command.usage(),
    description: command.description(),
    terms: [
      ...help
        .visibleArguments(command)
        .map(it => [it.name(), help.argumentDescription(it)] as const),
      ...options.map(it => [it.flags, help.optionDescription(it)] as const),
    ],
    notes: path.endsWith('nginx render') ? passedOn : notesOf(command),
    words: [...command.subcommands.flatMap(namesOf), ...command.suggestions],
    flags: [
      ...options.flatMap(it => it.long ?? []),
      ...(passedOn.match(/(?<=^ {2})--[a-z-]+/gm) ?? []),
    ],
    flagsWithValue: [
      ...options.filter(it => it.required).flatMap(it => [it.short ?? [], it.long ?? []].flat()),
      ...(passedOn.match(/(?<=^ {2})--[a-z-]+(?= \S)/gm) ?? []),
    ],
  }
  return [own, ...command.subcommands.flatMap(child => helpOf(child, spellings))]
}

function namesOf(command: Command): string[] {
  return [command.name(), ...command.aliases()]
}

function notesOf(command: Command): string {
  const parts = [textAfterHelp(command).trim(), examplesText(command)]
  return parts.filter(part => part !== '').join('\n\n')
}

function textAfterHelp(command: Command): string {
  const parts: string[] = []
  const output = command.configureOutput()
  command.configureOutput({ writeOut: text => parts.push(text) }).outputHelp()
  command.configureOutput(output)
  // The first part is the generated help, the last one the hint at the global options.
  return parts.slice(1, command.parent === null ? undefined : -1).join('')
}
