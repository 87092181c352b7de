/** The variables that sites read themselves. */
import allowed from './handlers/allowed.ts'
import generation from './handlers/generation.ts'
import noteTags from './handlers/note-tags.ts'

export default { allowed, generation, noteTags }
