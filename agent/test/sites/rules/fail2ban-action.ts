import { readFileSync } from 'node:fs'

const INI = readFileSync(
  new URL('../../../../nginx/examples/fail2ban-action.ini', import.meta.url),
  'utf8',
)

function setting(name: string): string {
  const [, value = ''] = new RegExp(`^${name} = (.*(?:\\n .*)*)`, 'm').exec(INI) ?? []
  return value.replace(/%%|%\((\w+)\)s/g, (_, other?: string) => (other ? setting(other) : '%'))
}

/** The shell command that fail2ban makes of one of the shipped actions. */
export function actionOf(name: string, tags: Readonly<Record<string, string>>): string {
  return setting(name).replace(/<(\w+)>/g, (all, tag: string) => tags[tag] ?? all)
}
