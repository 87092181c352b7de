/** The commands of `raft-nginx` with their aliases, arguments and options; hidden ones included. */

import type { Argument, Command, Option } from 'commander'

interface Value {
  readonly required?: true
  readonly variadic?: true
  readonly default?: string
  readonly choices?: readonly string[]
}

interface Flag extends Value {
  /** missing: the flag takes no value */
  readonly value?: 'required' | 'optional'
}

export interface CommandTree {
  readonly aliases?: readonly string[]
  readonly arguments?: readonly Value[]
  /** by each spelling: `-m` and `--message` */
  readonly options?: Readonly<Record<string, Flag>>
  readonly commands?: Readonly<Record<string, CommandTree>>
  /** the subcommand that runs if none is named */
  readonly defaultCommand?: string
}

export function treeOf(command: Command): CommandTree {
  const { commands, options, registeredArguments } = command
  const flags = options.flatMap(option =>
    [option.short, option.long].flatMap(name => (name ? [[name, flagOf(option)] as const] : [])),
  )
  const defaultCommand: string | null = Reflect.get(command, '_defaultCommandName')
  return {
    ...(command.aliases().length > 0 && { aliases: command.aliases() }),
    ...(registeredArguments.length > 0 && {
      arguments: registeredArguments.map(one => describe(one, one.required)),
    }),
    ...(flags.length > 0 && { options: Object.fromEntries(flags) }),
    ...(commands.length > 0 && {
      commands: Object.fromEntries(commands.map(one => [one.name(), treeOf(one)])),
    }),
    ...(defaultCommand && { defaultCommand }),
  }
}

/** For a program that parses its options itself, and lists them in its help as `  --name VALUE   text`. */
export function treeOfHelp(help: string): CommandTree {
  const entries = help.split(/^(?= {2}--)/m).flatMap(entry => {
    const [, name, value] = /^ {2}(--[a-z-]+)( \S)?/.exec(entry) ?? []
    const flag: Flag = { ...(value && { value: 'required' }), ...defaultIn(entry) }
    return name === undefined ? [] : [[name, flag] as const]
  })
  return { options: Object.fromEntries(entries) }
}

function flagOf(option: Option): Flag {
  const value = option.required ? 'required' : option.optional && 'optional'
  return { ...(value && { value }), ...describe(option, option.mandatory) }
}

function describe(one: Argument | Option, isRequired: boolean): Value {
  const { defaultValue, defaultValueDescription: shown, argChoices, description } = one
  return {
    ...(isRequired && { required: true }),
    ...(one.variadic && { variadic: true }),
    ...(defaultValue === undefined
      ? defaultIn(description)
      : { default: (typeof defaultValue === 'number' && shown) || `${defaultValue}` }),
    ...(argChoices && { choices: argChoices }),
  }
}

/** A default of one word is a value; longer ones are wording. */
function defaultIn(text: string): Pick<Value, 'default'> {
  const value = /\(default:?\s+\$?([^\s)]+)\)/.exec(text)?.[1]
  return value === undefined ? {} : { default: value }
}

/** @param inherited the options of today's parent commands, which also work behind a subcommand */
export function compareCommands(
  released: CommandTree,
  today: CommandTree,
  path: string,
  inherited: CommandTree['options'] = { '--help': {} },
): string[] {
  const fallback = released.commands ? undefined : today.commands?.[today.defaultCommand ?? '']
  const options = { ...inherited, ...today.options, ...fallback?.options }
  const changes = compareArguments(released, fallback ?? today, path)
  for (const [name, old] of Object.entries(released.options ?? {})) {
    changes.push(...compareValues(old, options[name], `${path} ${name}`))
  }
  for (const [name, { required }] of Object.entries((fallback ?? today).options ?? {})) {
    if (required && !released.options?.[name]) changes.push(`${path} ${name}: is now required`)
  }
  return [...changes, ...compareSubcommands(released, today, path, options)]
}

function compareSubcommands(
  released: CommandTree,
  today: CommandTree,
  path: string,
  options: CommandTree['options'],
): string[] {
  const changes: string[] = []
  for (const [name, old] of Object.entries(released.commands ?? {})) {
    for (const word of [name, ...(old.aliases ?? [])]) {
      const now = subcommand(today, word)
      if (now === undefined) changes.push(`${path} ${word}: vanished`)
      // An alias that still means the same command would only repeat its changes.
      else if (word === name || now !== subcommand(today, name)) {
        changes.push(...compareCommands(old, now, `${path} ${word}`, options))
      }
    }
  }
  return changes
}

function subcommand({ commands = {} }: CommandTree, word: string): CommandTree | undefined {
  return commands[word] ?? Object.values(commands).find(({ aliases }) => aliases?.includes(word))
}

function compareArguments(released: CommandTree, today: CommandTree, path: string): string[] {
  const olds = released.arguments ?? []
  const news = today.arguments ?? []
  const rest = news.at(-1)?.variadic ? news.at(-1) : undefined
  const added = news.flatMap(({ required }, at) =>
    required && at >= olds.length ? [`${path} argument ${at + 1}: is now required`] : [],
  )
  return [
    ...olds.flatMap((old, at) =>
      compareValues(old, news[at] ?? rest, `${path} argument ${at + 1}`),
    ),
    ...added,
  ]
}

function compareValues(released: Flag, today: Flag | undefined, path: string): string[] {
  if (today === undefined) return [`${path}: vanished`]
  const { value: was = 'no' } = released
  const { value: is = 'no', choices } = today
  const lost = choices && (released.choices?.filter(one => !choices.includes(one)) ?? ['any value'])
  return [
    // An optional value of a flag that had none would swallow the next argument.
    was !== is && !(was === 'required' && is === 'optional') && `${was} value is now ${is} value`,
    today.required && !released.required && 'is now required',
    released.variadic && !today.variadic && 'now takes a single value',
    released.default !== undefined &&
      released.default !== today.default &&
      `default ${released.default} is now ${today.default ?? 'missing'}`,
    lost?.length && `no longer takes ${lost.join(', ')}`,
  ].flatMap(change => (change ? [`${path}: ${change}`] : []))
}
