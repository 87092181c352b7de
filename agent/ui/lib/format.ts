/** Numbers, times and commands as people read them. */

import { shellQuoted } from '../../src/lib/pure/shell-word.ts'

export const NONE = '–'

const WHOLE = new Intl.NumberFormat('en', { maximumFractionDigits: 0 })
const SMALL = new Intl.NumberFormat('en', { maximumSignificantDigits: 2 })

export function formatNumber(value: number | null): string {
  return value === null ? NONE : (Math.abs(value) < 10 ? SMALL : WHOLE).format(value)
}

/** `1 key`, `2 keys`. */
export function plural(count: number, noun: string): string {
  return `${formatNumber(count)} ${noun}${count === 1 ? '' : 's'}`
}

export function formatBytes(bytes: number): string {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(bytes, 1)) / 10))
  return `${formatNumber(bytes / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`
}

export function formatMs(ms: number | null): string {
  if (ms === null) return NONE
  if (ms < 1000) return `${formatNumber(ms)} ms`
  return ms < 10_000 ? `${formatNumber(ms / 1000)} s` : formatSpan(ms)
}

export function formatSeconds(seconds: number | null): string {
  // nginx logs whole milliseconds.
  if (seconds === 0) return '< 1 ms'
  return formatMs(seconds === null ? null : seconds * 1000)
}

/** A part of 1, in percent. Only 0 and 1 read as none and all. */
export function formatShare(share: number | null): string {
  if (share === null) return NONE
  if (share > 0 && share < 0.0001) return '< 0.01 %'
  return share > 0.99 && share < 1
    ? `${Math.floor(share * 1000) / 10} %`
    : `${formatNumber(100 * share)} %`
}

/** In whole seconds, minutes, hours or days. */
export function formatSpan(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1000))
  if (seconds < 60) return `${seconds} s`
  if (seconds < 7_200) return `${Math.floor(seconds / 60)} min`
  if (seconds < 172_800) return `${Math.floor(seconds / 3_600)} h`
  return plural(Math.floor(seconds / 86_400), 'day')
}

/** `14:03:09`, in the reader's time zone. */
export function formatClock(time: number | string): string {
  return new Date(time).toLocaleTimeString('en-GB')
}

export function formatDate(time: number | string): string {
  return new Date(time).toLocaleDateString('en-GB', { dateStyle: 'medium' })
}

/** With the date, unless that is today. */
export function formatTime(time: number | string): string {
  const date = formatDate(time)
  return date === formatDate(Date.now()) ? formatClock(time) : `${date}, ${formatClock(time)}`
}

export function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1)
}

/** Quotes a word for a POSIX shell. */
export function shellWord(word: string): string {
  return /^[\w@%+:,./-]+$/.test(word) ? word : shellQuoted(word)
}

/**
 * A line that is safe to paste into a shell.
 * @param words the sub-command with its options
 * @param operands text of users
 */
export function commandLine(words: string, ...operands: readonly string[]): string {
  const separator = operands.some(operand => operand.startsWith('-')) ? ['--'] : []
  return ['raft-nginx', words, ...separator, ...operands.map(shellWord)].join(' ')
}

/** As `commandLine`, with options whose values are text of users too. */
export function commandWith(
  words: string,
  operands: readonly string[],
  options: readonly string[],
): string {
  const quoted = options.map(shellWord)
  if (operands.some(operand => operand.startsWith('-')))
    return commandLine([words, ...quoted].join(' '), ...operands)
  return [commandLine(words, ...operands), ...quoted].join(' ')
}
