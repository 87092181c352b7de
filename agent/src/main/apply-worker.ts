/** The thread in which `POST /v1/apply` plans a file. */
import { planInThread } from '../sites/apply/plan-thread.ts'
import { RULE_KINDS } from './rule-kinds.ts'

void planInThread(RULE_KINDS)
