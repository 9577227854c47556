import { drillTests } from "../../../harness/drills.ts";
import { DATA_DRILLS } from "./data.ts";

drillTests(DATA_DRILLS);
