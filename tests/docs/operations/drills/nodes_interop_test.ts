import { drillTests } from "../../../harness/drills.ts";
import { NODE_DRILLS } from "./nodes.ts";

drillTests(NODE_DRILLS);
