/** `npm run reference` writes agent/docs/commands.md, the JSON Schema for `apply`, and the client's types. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { CommandHelp } from '../../agent/src/cli/command-help.ts'
import { SCHEMA_FILE, schemaText } from '../../agent/src/features/apply/file/json-schema.ts'
import { helpOfCommands } from '../../agent/src/main/cli/program.ts'
import { RULE_KINDS } from '../../agent/src/main/rule-kinds.ts'
import { ROOT } from '../lib/layout.ts'

export const REFERENCE_FILE = join(ROOT, 'agent/docs/commands.md')

export function referencePage(): string {
  const commands = helpOfCommands()
  const groups = commands.filter(({ path }) => depthOf(path) === 1)
  return `${[
    '# Commands',
    '<!-- Generated from the program by `npm run reference`. -->',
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
  const rows = terms.map(([term, text]) => [`\`${term.replaceAll('|', '\\|')}\``, escaped(text)])
  return [
    facts.filter(Boolean).join(' '),
    ...(rows.length > 0 ? [table(['argument or option', 'meaning'], rows)] : []),
    ...(notes === '' ? [] : [`\`\`\`text\n${notes.trim()}\n\`\`\``]),
  ]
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
  writeFileSync(join(ROOT, SCHEMA_FILE), schemaText(RULE_KINDS))
  const { CLIENT_TYPES_FILE, clientTypes } = await import('./client-types.ts')
  writeFileSync(CLIENT_TYPES_FILE, clientTypes())
}
