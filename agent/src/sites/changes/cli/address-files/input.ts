/**
 * Reads a file of addresses for a command, such as `deny import` or `allow import`. read.ts
 * understands the formats; this file adds the I/O and reports notes and mistakes to the user.
 */
import { failure } from '../../../../cli/command-error.ts'
import type { Context } from '../../../../cli/context.ts'
import { faultLines } from '../import.ts'
import { endsMidLine, readInput } from '../input.ts'
import type { TargetList } from './meaning.ts'
import { type AddressFile, type ListOptions, readAddresses } from './read.ts'

/**
 * Reads the file's entries, and prints the notes and warnings about the file as a whole.
 * @param list the list that the addresses are meant for; entries for the other list are skipped
 */
export async function readAddressFile(
  context: Context,
  file: string,
  list: TargetList,
  options: ListOptions,
): Promise<AddressFile & { readonly endsMidLine: boolean }> {
  const addressFile = await readInput(context, file, async text => ({
    ...(await readAddresses(text, list, options)),
    endsMidLine: endsMidLine(text),
  }))
  for (const note of addressFile.notes) context.stderr.write(`${note}\n`)
  // In strict mode the warnings fail the command, which then suggests `--ignore-column`.
  await context.checks.warnOrRefuse(addressFile.warnings, '--ignore-column')
  return addressFile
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
  // The file is read as an allow list. So an entry that the file marks as banned is skipped, or is
  // reported as a mistake.
  const { entries } = await readAddressFile(context, file, 'allow', options)
  const faults = entries.flatMap(({ place, fault, warning }) => {
    const mistake = fault ?? warning
    return mistake ? `${place}: ${mistake}` : []
  })
  if (faults.length > 0) throw failure(`${file} has mistakes\n${faultLines(faults)}`)
  if (entries.length === 0) throw failure(`${file} has no addresses`)
  return [...new Set(entries.map(({ id }) => id))]
}
