/** `npm run reference` writes agent/docs/reference/commands.md and site-options.md, the JSON Schema for `apply`, and the client's types. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { CommandHelp } from '../../agent/src/cli/command-help.ts'
import { SCHEMA_FILE, schemaText } from '../../agent/src/features/apply/file/json-schema.ts'
import { helpOfCommands } from '../../agent/src/main/cli/program.ts'
import { RULE_KINDS } from '../../agent/src/main/rule-kinds.ts'
import { GROUPS, VALUE_FIELDS, type ValueField } from '../../agent/src/model/sites/options/table.ts'
import { ROOT } from '../lib/layout.ts'

export const REFERENCE_FILE = join(ROOT, 'agent/docs/reference/commands.md')
export const SITE_OPTIONS_FILE = join(ROOT, 'agent/docs/reference/site-options.md')

const GENERATED = '<!-- Generated from the program by `npm run reference`. -->'

export function referencePage(): string {
  const commands = helpOfCommands()
  const groups = commands.filter(({ path }) => depthOf(path) === 1)
  return `${[
    '# Commands',
    GENERATED,
    ...commands.slice(0, 1).flatMap(body),
    table(
      ['command', 'what it does'],
      groups.map(({ path, description }) => [
        `[${nameOf(path)}](#${nameOf(path)})`,
        escaped(description),
      ]),
    ),
    ...commands
      .slice(1)
      .flatMap(it => [`${'#'.repeat(depthOf(it.path) + 1)} ${nameOf(it.path)}`, ...body(it)]),
  ].join('\n\n')}\n`
}

function body({ path, usage, description, aliases, effect, terms, notes }: CommandHelp): string[] {
  const facts = [
    `\`${path} ${usage}\`: ${escaped(description).replace(/\.$/, '')}.`,
    aliases.length > 0 && `Also ${aliases.map(alias => `\`${alias}\``).join(', ')}.`,
    effect === 'writes' && 'Takes `--preview`.',
  ]
  const rows = terms.map(([term, text]) => [code(term), escaped(text)])
  return [
    facts.filter(Boolean).join(' '),
    ...(rows.length > 0 ? [table(['argument or option', 'meaning'], rows)] : []),
    ...(notes === '' ? [] : [`\`\`\`text\n${notes.trim()}\n\`\`\``]),
  ]
}

export function siteOptionsPage(): string {
  return `${[
    '# Site options',
    GENERATED,
    'Each option of a [site](../topics/sites.md) is a field in [files](../topics/apply.md) and in the API, and a flag of [`site set`](commands.md#site-set). A dot stands for a nested field. Options of release 1.3 are refused until all members run it.',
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
        ['field', 'flag', 'meaning', 'default', 'scope', 'since'],
        VALUE_FIELDS.filter(field => field.group === group).map(optionRow),
      ),
    ]),
  ].join('\n\n')}\n`
}

function optionRow({ path, option, top, parents }: ValueField): string[] {
  const { flag, otherFlags = [], help, since } = option
  const flags = [flag ?? [], otherFlags.map(([usage]) => usage)].flat()
  const meaning = [
    escaped(help),
    top.targets && `With ${top.targets.map(code).join(' or ')}`,
    [...parents, option].some(({ admin }) => admin) && 'May need an administrator',
  ]
  return [
    code(path),
    flags.map(code).join(', '),
    meaning.filter(Boolean).join('. '),
    escaped(option.default ?? ''),
    top.merge ? 'merged' : top.scope,
    since,
  ]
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
