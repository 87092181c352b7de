/** Dark or light: as the system says, until the reader chooses the other one. */
import { Store } from './store.ts'

const prefersDark = matchMedia('(prefers-color-scheme: dark)')
const chosen = Store.kept('localStorage', 'raft-nginx theme')

export const theme = new Store('light')

export function toggleTheme(): void {
  const next = theme.value === 'dark' ? 'light' : 'dark'
  chosen.set(next === systemTheme() ? '' : next)
}

function systemTheme(): string {
  return prefersDark.matches ? 'dark' : 'light'
}

function apply(): void {
  const name = chosen.value || systemTheme()
  document.documentElement.setAttribute('data-theme', name)
  theme.set(name)
}

chosen.listen(apply)
prefersDark.addEventListener('change', apply)
apply()
