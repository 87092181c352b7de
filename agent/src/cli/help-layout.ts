/** The layout of a command's help: examples, arguments, subcommands, options. `--help` lists the everyday options, `--help-all` all. */
import { Help, type HelpConfiguration, type Option } from 'commander'
import type { Command } from './command.ts'

export const FULL_HELP = '--help-all'

export function helpLayout(isFull: boolean): HelpConfiguration {
  return {
    // commander shows only the first alias.
    subcommandTerm: command =>
      new Help()
        .subcommandTerm(command)
        .replace(/^\S+/, [command.name(), ...command.aliases()].join('|')),
    // Wraps descriptions also beside long terms.
    minWidthToWrap: 24,
    formatHelp: (command, help) => formatHelp(command as Command, help, isFull),
  }
}

export function examplesText({ exampleLines: lines }: Command): string {
  if (lines.length === 0) return ''
  return [lines.length === 1 ? 'Example:' : 'Examples:', ...lines.map(line => `  ${line}`)].join(
    '\n',
  )
}

/** @param heading of the section that lists it */
type Item = readonly [heading: string, term: string, description: string]

function formatHelp(command: Command, help: Help, isFull: boolean): string {
  if (!isFull && command.overview !== null) return command.overview
  const all = help.visibleOptions(command)
  const everyday = isFull ? null : everydayOptions(command, all)
  const items: Item[] = []
  for (const each of help.visibleArguments(command))
    items.push(['Arguments:', help.argumentTerm(each), help.argumentDescription(each)])
  for (const each of help.visibleCommands(command)) {
    const heading = each.helpGroup() || 'Commands:'
    items.push([heading, help.subcommandTerm(each), help.subcommandDescription(each)])
  }
  for (const each of everyday ?? all) {
    const heading = everyday ? 'Common options:' : (each.helpGroupHeading ?? 'Options:')
    items.push([heading, help.optionTerm(each), help.optionDescription(each)])
  }
  const sections = [
    `Usage: ${help.commandUsage(command)}`,
    help.boxWrap(help.commandDescription(command), help.helpWidth ?? 80),
    examplesText(command),
    ...itemSections(items, help),
    everyday
      ? `"raft-nginx ${command.fullName} ${FULL_HELP}" lists all ${all.length - 1} options.`
      : '',
  ]
  return `${sections.filter(section => section !== '').join('\n\n')}\n`
}

/** Null: the command has few options, and `--help` lists them all. */
function everydayOptions({ everydayFlags }: Command, all: readonly Option[]): Option[] | null {
  return everydayFlags?.flatMap(flag => all.filter(({ long }) => long === flag)) ?? null
}

function itemSections(items: readonly Item[], help: Help): string[] {
  const headings = new Set(items.map(([heading]) => heading))
  return [...headings].map(heading => {
    const own = items.filter(([each]) => each === heading)
    const width = Math.max(...own.map(([, term]) => term.length))
    return [heading, ...own.map(([, term, text]) => help.formatItem(term, width, text, help))].join(
      '\n',
    )
  })
}
