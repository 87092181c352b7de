/** The jobs of os/job-thread.ts. */
import { serveJobs } from '../os/job-thread.ts'

serveJobs({
  readPem: async () => (await import('../features/certificates/import/import.ts')).readPem,
  siteText: async () => (await import('../features/sites/site-text.ts')).siteText,
  async exportText() {
    const { exportText } = await import('../features/apply/export.ts')
    const { RULE_KINDS } = await import('./rule-kinds.ts')
    return exportText.bind(null, RULE_KINDS)
  },
})
