import { drillTests } from "../../../harness/drills.ts";
import { BACKUP_DRILLS } from "./backups.ts";

drillTests(BACKUP_DRILLS);
