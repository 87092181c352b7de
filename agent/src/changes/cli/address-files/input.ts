/** Reads a file of addresses for a command. */
import { failure } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { faultLines } from '../import.ts'
import { readInput } from '../input.ts'
import type { List } from './meaning.ts'
import { type AddressFile, type ListOptions, readAddresses } from './read.ts'

export async function readList(
  context: Context,
  file: string,
  list: List,
  options: ListOptions,
): Promise<AddressFile> {
  const read = await readInput(context, file, text => readAddresses(text, list, options))
  for (const note of read.notes) context.stderr.write(`${note}\n`)
  await context.checks.warnOrRefuse(read.warnings, '--ignore-column')
  return read
}

/**
 * Returns the networks of a file, normalized and without duplicates.
 * @throws CommandError if the file has no networks, or an invalid one
 */
export async function readNetworks(
  context: Context,
  file: string,
  options: ListOptions = {},
): Promise<string[]> {
  const { entries } = await readList(context, file, 'allow', options)
  const faults = entries.flatMap(({ place, fault, warning }) => {
    const mistake = fault ?? warning
    return mistake ? `${place}: ${mistake}` : []
  })
  if (faults.length > 0) throw failure(`${file} has mistakes\n${faultLines(faults)}`)
  if (entries.length === 0) throw failure(`${file} has no addresses`)
  return [...new Set(entries.map(({ id }) => id))]
}
