import { drillTests } from "../../../harness/drills.ts";
import { SECURITY_DRILLS } from "./security.ts";

drillTests(SECURITY_DRILLS);
