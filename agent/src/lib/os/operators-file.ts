/** The file beside agent.json in which root names the operators of this host: one user name or id on each line. */
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { codeOf, decodeText } from './files.ts'

export function operatorsFileOf(configFile: string): string {
  return join(dirname(configFile), 'operators')
}

/** The file beside agent.json that every installed host has. */
export const HOST_SETTINGS = 'host.json'

/** @param file agent.json, or a file beside it */
export function isOfInstalledHost(file: string): boolean {
  return existsSync(join(dirname(file), HOST_SETTINGS))
}

/** Empty if there is no such file. @throws Error if it cannot be read */
export function readOperatorsText(file: string): string {
  try {
    return decodeText(readFileSync(file)).replace(/\r(?!\n)/g, '\n')
  } catch (error) {
    if (codeOf(error) === 'ENOENT') return ''
    throw error
  }
}

/** Empty for a line that has only a comment. */
export function nameInLine(line: string): string {
  return line.replace(/#.*/s, '').trim()
}

export function namesIn(text: string): string[] {
  return text.split('\n').map(nameInLine).filter(Boolean)
}
