/** The files in `nginx/recipes`, adapted to a test's directories. */
import { readdirSync, readFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { ROOT } from '../../../../scripts/lib/layout.ts'

const FOLDER = join(ROOT, 'nginx/recipes')

export const RECIPE_NAMES: readonly string[] = readdirSync(FOLDER).map(file =>
  basename(file, '.yaml'),
)

export function readRecipe(name: string): string {
  return readFileSync(join(FOLDER, `${name}.yaml`), 'utf8')
}

/** Moves what the recipe has in /var/www, /srv and /run to `www`. */
export function movedTo(www: string, recipe: string): string {
  return recipe.replace(/(?<=[ :])\/(?:var\/www|srv(?!\/status)|run)\//g, `${www}/`)
}
