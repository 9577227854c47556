/**
 * dkv's own rules for `deno lint`. `deno.json` names this module as a plugin. The module imports
 * nothing, so that linting needs no network.
 *
 * @see https://docs.deno.com/runtime/reference/lint_plugins/
 * @module
 */

/** What fits on a screen, from the line of the parameters to the closing brace. */
const FUNCTION_LINES_MAX = 70;

/** Reports long functions of every kind. Comments, blank lines and inner functions count. */
const functionLength: Deno.lint.Rule = {
  create(context) {
    function check(node: Deno.lint.Node): void {
      const lines = context.sourceCode.getText(node).split("\n");
      if (lines.length <= FUNCTION_LINES_MAX) return;
      const [start] = node.range;
      context.report({
        // Only the first line, or an editor would underline the whole function.
        range: [start, start + lines[0]!.length],
        message:
          `This function has ${lines.length} lines, and the limit is ${FUNCTION_LINES_MAX}`,
        hint: "Move a step into a function of its own",
      });
    }
    return {
      ArrowFunctionExpression: check,
      FunctionDeclaration: check,
      // Also the bodies of methods, constructors, getters and setters.
      FunctionExpression: check,
    };
  },
};

/**
 * Reports `a && b || c`, which a reader can only understand by knowing that `&&` binds tighter.
 * `deno lint --fix` writes `(a && b) || c`.
 */
const mixedConditions: Deno.lint.Rule = {
  create(context) {
    function check(operand: Deno.lint.Expression): void {
      if (operand.type !== "LogicalExpression" || operand.operator !== "&&") {
        return;
      }
      context.report({
        node: operand,
        message: "A condition that mixes && and || needs parentheses",
        fix: (fixer) => [
          fixer.insertTextBefore(operand, "("),
          fixer.insertTextAfter(operand, ")"),
        ],
      });
    }
    return {
      LogicalExpression({ operator, left, right, range: [start, end] }) {
        if (operator !== "||") return;
        // The syntax tree has no nodes for parentheses. But the parentheses of an operand lie
        // outside its range, and inside the range of the whole expression. So an operand without
        // parentheses begins or ends where the whole expression does.
        if (left.range[0] === start) check(left);
        if (right.range[1] === end) check(right);
      },
    };
  },
};

const plugin: Deno.lint.Plugin = {
  name: "dkv",
  rules: {
    "function-length": functionLength,
    "mixed-conditions": mixedConditions,
  },
};

// Deno looks for a plugin in the default export.
export default plugin;
