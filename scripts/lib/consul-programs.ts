/**
 * Programs that keep their state in Consul, for tests with our gateways in its place: Consul's own
 * command, OpenTofu, and Patroni with PostgreSQL.
 */

import { join } from 'node:path'
import { ensureCondaPackages } from './conda.ts'
import { ROOTS } from './matrix.ts'

const FOLDER = join(ROOTS, 'consul-programs')
const PACKAGES = 'consul=1.7.3 opentofu=1.11 postgresql=17 python=3.12 pip'
const PATRONI = `"$folder/bin/python" -m pip install --quiet --no-cache-dir --root-user-action ignore \\
  'patroni[consul]==4.*' 'psycopg[binary]==3.*'`

/** Path of an installed program. */
export function consulProgram(name: string): string {
  return join(FOLDER, 'bin', name)
}

/**
 * Installs the programs unless they are there: about a minute and 600 MB.
 * @returns why they are missing, or null
 */
export function ensureConsulPrograms(): string | null {
  return ensureCondaPackages(FOLDER, PACKAGES, PATRONI)
}
