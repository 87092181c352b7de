/**
 * Defines the commands for declarative files: `apply` changes the cluster's sites, pools and rules
 * to match a file, `export` prints them as such a file, and `schema` prints the file's JSON Schema
 * for editors. plan.ts has the overview.
 *
 * An entry is one site, pool or rule of a file. A file owns the entries that it has written: the
 * field `applied.file` of each rule names it.
 */

import { join } from 'node:path'
import { InvalidArgumentError } from 'commander'
import { YES_OPTION } from '../../cli/ask.ts'
import type { Command } from '../../cli/command.ts'
import { failure } from '../../cli/command-error.ts'
import { type Context, parseSeconds } from '../../cli/context.ts'
import { PACKAGE_ROOT } from '../../lib/os/package-files.ts'
import { listRules } from '../changes/cli/list-rules.ts'
import { indexRulesByKind } from '../changes/plan/snapshot.ts'
import { HIDDEN } from '../model/sites/secrets.ts'
import { FILE_NAME } from './api-types.ts'
import { type ApplyOptions, applyFile } from './apply.ts'
import { buildExport, formatYaml, type Selection } from './export.ts'
import { SCHEMA_FILE, schemaText } from './file/json-schema.ts'
import { fileSections } from './file/sections.ts'

export function addApplyCommands(program: Command): void {
  program
    .command('apply')
    .description('change sites, pools and rules to match a file, in one transaction')
    .argument('<file>', 'YAML or JSON; - is standard input')
    .option('--check', 'only check the file; needs no agent')
    .option(
      '--name <name>',
      'the name by which the file owns its entries (default: its line "name:", or its host and path)',
      parseName,
    )
    .option('--group <name>', 'limit the entries that name no group to this one')
    .option('--take-over', 'also own and change the entries that belong to another file')
    .option('--allow-removal', 'accept a file that is empty, or removes most of what it owns')
    .option(
      '--wait <seconds>',
      'longest wait for new backends that replace working ones (default: 10), and for gateways and certificates (120)',
      parseSeconds,
    )
    .option('--force', 'replace working backends even if the new ones do not answer')
    .option(...YES_OPTION)
    .examples('raft-nginx apply sites.yaml --preview', 'raft-nginx apply sites.yaml')
    .writes((context, file: string, options: ApplyOptions) => applyFile(context, file, options))

  program
    .command('export')
    .description(
      'print all sites, pools and rules as a file for "apply": YAML, or JSON with --json',
    )
    .option('--name <name>', 'only what the file of this name owns', parseName)
    .option('--all', 'also bans that expire, and imported address lists')
    .examples('raft-nginx export > sites.yaml')
    .reads((context, selection: Selection) => printExport(context, selection))

  program
    .command('schema')
    .description('print the JSON Schema of a file for "apply"')
    .examples('raft-nginx schema > apply.schema.json')
    .offline()
    .reads(({ stdout, ruleKinds }) => void stdout.write(schemaText(ruleKinds)))
}

function parseName(text: string): string {
  const { data } = FILE_NAME.safeParse(text)
  if (data !== undefined) return data
  throw new InvalidArgumentError('It must be one line of 1 to 300 characters.')
}

async function printExport(context: Context, selection: Selection): Promise<void> {
  const { ruleKinds, json, stdout, stderr } = context
  const rules = await listRules(context, {})

  const owners = [...new Set(rules.flatMap(({ rule }) => rule.applied?.file ?? []))]
  if (selection.name !== undefined && !owners.includes(selection.name))
    throw failure(
      `no file named ${selection.name} owns anything${owners.length > 0 ? `; the files that own entries are: ${owners.join(', ')}` : ''}`,
    )

  const stored = indexRulesByKind(rules)
  const { document, notes } = buildExport(fileSections(ruleKinds), stored, selection)
  const schema = join(PACKAGE_ROOT, SCHEMA_FILE)
  stdout.write(
    json
      ? `${JSON.stringify({ $schema: schema, ...document }, null, 2)}\n`
      : await formatYaml(document, schema),
  )

  for (const note of notes) stderr.write(`note: ${note}\n`)
  // The agent puts `HIDDEN` in place of each secret that the token may not see.
  if (JSON.stringify(document).includes(HIDDEN))
    stderr.write(
      `warning: this token may not see all secrets, so the file has ${HIDDEN} for them and cannot be applied\n`,
    )
}
