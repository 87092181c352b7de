/** `npm run reference` writes agent/docs/reference/commands.md and site-options.md, the JSON Schema for `apply`, and the client's types. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { CommandHelp } from '../../agent/src/cli/command-help.ts'
import { helpOfCommands } from '../../agent/src/main/cli/program.ts'
import { RULE_KINDS } from '../../agent/src/main/rule-kinds.ts'
import { SCHEMA_FILE, schemaText } from '../../agent/src/sites/apply/file/json-schema.ts'
import {
  GROUPS,
  VALUE_FIELDS,
  type ValueField,
} from '../../agent/src/sites/model/sites/options/table.ts'
import { ROOT } from '../lib/layout.ts'

export const REFERENCE_FILE = join(ROOT, 'agent/docs/reference/commands.md')
export const SITE_OPTIONS_FILE = join(ROOT, 'agent/docs/reference/site-options.md')

const GENERATED = '<!-- Generated from the program by `npm run reference`. -->'

const SITE_SET = 'raft-nginx site set'
const NGINX_CHECK = 'raft-nginx nginx check'
const SITE_FLAGS = new Set(
  VALUE_FIELDS.flatMap(({ option }) => usagesOf(option)).map(usage => usage.split(' ')[0]),
)

/** An option that this many commands have with the same meaning is explained in the table of shared options. */
const SHARED_BY_MIN = 4

/** One line for each command. `--help-all` and the man page, which come from the same source, explain each option. */
export function referencePage(): string {
  const [program, ...commands] = helpOfCommands()
  if (program === undefined) throw new Error('the program has no commands')
  const hasSubcommands = ({ path }: CommandHelp) =>
    commands.some(other => other.path.startsWith(`${path} `))
  const topLevel = commands.filter(({ path }) => depthOf(path) === 1)
  return `${[
    '# Commands',
    GENERATED,
    'This page lists every command with its options. `raft-nginx COMMAND --help-all` and `man raft-nginx` explain each option, with examples.',
    `\`\`\`text\n${program.notes.slice(program.notes.indexOf('Changes:')).trim()}\n\`\`\``,
    '## Global options',
    optionTable(program.terms),
    '## Options of several commands',
    optionTable(sharedOptions(commands)),
    '## Single commands',
    topLevel
      .filter(command => !hasSubcommands(command))
      .map(commandLine)
      .join('\n'),
    ...topLevel.filter(hasSubcommands).flatMap(group => [
      `## ${nameOf(group.path)}`,
      commands
        .filter(({ path }) => `${path} `.startsWith(`${group.path} `))
        .filter(command => command.effect !== null || !hasSubcommands(command))
        .map(command => commandLine(withoutRepetition(command, commands)))
        .join('\n'),
    ]),
  ].join('\n\n')}\n`
}

/** Leaves out what the line of another command says. */
function withoutRepetition(command: CommandHelp, all: readonly CommandHelp[]): CommandHelp {
  // The description of `nginx check` says that it takes the options of `nginx render`.
  if (command.path === NGINX_CHECK) return { ...command, flags: [] }

  const defaultSubcommand = all.find(
    ({ path, description }) =>
      path.startsWith(`${command.path} `) && description === command.description,
  )
  if (defaultSubcommand === undefined) return command
  return { ...command, description: `the same as "${nameOf(defaultSubcommand.path)}"`, flags: [] }
}

function commandLine({ path, usage, description, aliases, flags }: CommandHelp): string {
  const synopsis = `${nameOf(path)} ${usage}`.replace(/ \[(?:options|command)\]/g, '').trim()
  const options = flags.length > 0 && code(flags.join(' '))
  return [
    `- \`${synopsis}\`${aliases.length > 0 ? ` (${aliases.map(code).join(', ')})` : ''}:`,
    `${escaped(description).replace(/\.$/, '')}.`,
    path === SITE_SET ? 'See [Site options](site-options.md).' : options,
  ]
    .filter(Boolean)
    .join(' ')
}

function sharedOptions(commands: readonly CommandHelp[]): CommandHelp['terms'] {
  const options = commands.flatMap(({ terms }) => terms).filter(([term]) => term.startsWith('-'))
  return options.filter(option => {
    const equal = options.filter(([term, text]) => term === option[0] && text === option[1])
    return equal.length >= SHARED_BY_MIN && equal[0] === option
  })
}

function optionTable(terms: CommandHelp['terms']): string {
  return table(
    ['option', 'meaning'],
    terms.map(([term, text]) => [code(term), escaped(text)]),
  )
}

export function siteOptionsPage(): string {
  return `${[
    '# Site options',
    GENERATED,
    'Each option of a [site](../topics/sites.md) is a field in [files](../topics/apply-undo-and-groups.md) and in the API, and a flag of [`site set`](commands.md#site). A dot stands for a nested field.',
    table(
      ['scope', 'who has the option'],
      [
        ['site', 'the whole site'],
        ['path', 'a path'],
        ['target', "the site or a path. A path without a target of its own has the site's"],
        ['inherited', 'the site or a path. A path has the value around it, unless it has its own'],
        ['merged', 'the site or a path. A path adds to the value around it'],
      ],
    ),
    ...GROUPS.flatMap(group => [
      `## ${group.title}`,
      table(
        ['field', 'flag', 'meaning', 'default', 'scope'],
        VALUE_FIELDS.filter(field => field.group === group).map(optionRow),
      ),
    ]),
    '## Flags without a field',
    optionTable(flagsWithoutField()),
  ].join('\n\n')}\n`
}

function flagsWithoutField(): CommandHelp['terms'] {
  const { terms = [] } = helpOfCommands().find(({ path }) => path === SITE_SET) ?? {}
  return terms.filter(([term]) => term.startsWith('-') && !SITE_FLAGS.has(term.split(' ')[0]))
}

function optionRow({ path, option, top, parents }: ValueField): string[] {
  const { help } = option
  const meaning = [
    escaped(help),
    top.targets && `With ${top.targets.map(code).join(' or ')}`,
    [...parents, option].some(({ admin }) => admin) && 'May need an administrator',
  ]
  return [
    code(path),
    usagesOf(option).map(code).join(', '),
    meaning.filter(Boolean).join('. '),
    escaped(option.default ?? ''),
    top.merge ? 'merged' : top.scope,
  ]
}

function usagesOf({ flag, otherFlags = [] }: ValueField['option']): string[] {
  return [flag ?? [], otherFlags.map(([usage]) => usage)].flat()
}

function code(text: string): string {
  return `\`${text.replaceAll('|', '\\|')}\``
}

function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  return [head, head.map(() => '---'), ...rows].map(cells => `| ${cells.join(' | ')} |`).join('\n')
}

function escaped(text: string): string {
  return text.replace(/[|*<$~]/g, '\\$&')
}

function nameOf(path: string): string {
  return path.slice(path.indexOf(' ') + 1)
}

function depthOf(path: string): number {
  return path.split(' ').length - 1
}

if (process.argv[1] === import.meta.filename) {
  writeFileSync(REFERENCE_FILE, referencePage())
  writeFileSync(SITE_OPTIONS_FILE, siteOptionsPage())
  writeFileSync(join(ROOT, SCHEMA_FILE), schemaText(RULE_KINDS))
  const { CLIENT_TYPES_FILE, clientTypes } = await import('./client-types.ts')
  writeFileSync(CLIENT_TYPES_FILE, clientTypes())
}
