import { AssertionError, assertThrows } from "@std/assert";
import { BECAME_LEADER } from "../../base/monitoring/log.ts";
import { assertNotLogged } from "./absent_lines.ts";
import { needs } from "./needs.ts";

needs(
  ["read"],
  "assertNotLogged: fails for a line with the text, and for a text that dkv never logs",
  () => {
    assertNotLogged(["another line"], BECAME_LEADER);
    assertThrows(
      () => assertNotLogged([`node1 ${BECAME_LEADER} term=1`], BECAME_LEADER),
      AssertionError,
      "term=1",
    );
    assertThrows(
      () => assertNotLogged([], "was crowned"),
      AssertionError,
      "reworded",
    );
  },
);
