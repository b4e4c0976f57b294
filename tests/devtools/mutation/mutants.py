"""Which mutants there are, and a seeded sample of them."""

import ast
import difflib
import random
from collections import defaultdict
from dataclasses import dataclass

from cosmic_ray.ast import ast_nodes, get_ast
from cosmic_ray.mutating import mutate_code
from cosmic_ray.plugins import get_operator

COMPARISONS = "Eq_NotEq NotEq_Eq Is_IsNot IsNot_Is Lt_GtE LtE_Gt Gt_LtE GtE_Lt"
BOUNDARIES = "Lt_LtE LtE_Lt Gt_GtE GtE_Gt"
ARITHMETIC = "Add_Sub Sub_Add Mul_Div Div_Mul FloorDiv_Mul Mod_Mul Pow_Mul"
BITS = "BitOr_BitAnd BitAnd_BitOr BitXor_BitAnd LShift_RShift RShift_LShift"
NAMES = [
    *(f"ReplaceComparisonOperator_{pair}" for pair in f"{COMPARISONS} {BOUNDARIES}".split()),
    *(f"ReplaceBinaryOperator_{pair}" for pair in f"{ARITHMETIC} {BITS}".split()),
    *("AddNot", "ReplaceUnaryOperator_Delete_Not", "ReplaceUnaryOperator_Delete_USub"),
    *("ReplaceTrueWithFalse", "ReplaceFalseWithTrue", "ReplaceAndWithOr", "ReplaceOrWithAnd"),
    *("ReplaceBreakWithContinue", "ReplaceContinueWithBreak", "ZeroIterationForLoop"),
    *("NumberReplacer", "ExceptionReplacer", "RemoveDecorator"),
]
OPERATORS = {name: get_operator(f"core/{name}")() for name in NAMES}


@dataclass(frozen=True)
class Mutant:
    """A file with one fault."""

    name: str
    path: str
    line: int
    original: str
    source: str

    def diff(self):
        before, after = self.original.splitlines(), self.source.splitlines()
        return "\n".join(list(difflib.unified_diff(before, after, lineterm=""))[2:])


def draw(root, paths, seed):
    """Yield one mutant for each place in these files, in the order that the seed gives."""
    sources = {path: (root / path).read_text() for path in sorted(paths)}
    population = [(path, *place) for path in sources for place in places(sources[path])]
    chance = random.Random(seed)
    chance.shuffle(population)
    for path, (line, column), mutations in population:
        operator, occurrence = chance.choice(mutations)
        source = mutate_code(sources[path], OPERATORS[operator], occurrence)
        # The tool's name is undefined, which would break the handler for its other exceptions too.
        source = source.replace("CosmicRayTestingException", "FloatingPointError")
        try:
            compile(source, path, "exec")
        except SyntaxError:
            continue
        yield Mutant(f"{path}:{line}:{column} {operator}", path, line, sources[path], source)


def places(source):
    """Return the position of each place, with its mutations as ``(operator, occurrence)``."""
    left_out = [
        ((part.lineno, part.col_offset - 1), (part.end_lineno, part.end_col_offset))  # with an @
        for node in ast.walk(ast.parse(source))
        for part in parts_without_effect(node)
    ]
    nodes, found = list(ast_nodes(get_ast(source))), defaultdict(list)
    for name, operator in OPERATORS.items():
        spans = (span for node in nodes for span in operator.mutation_positions(node))
        for occurrence, span in enumerate(spans):
            if not any(start <= span[0] < end for start, end in left_out):
                found[span].append((name, occurrence))
    return [(span[0], found[span]) for span in sorted(found) if not is_marker(source, span)]


def is_marker(source, span):
    """Tell whether a place is the bare ``*`` or ``/`` of a signature."""
    line, column = span[0]
    return source.split("\n")[line - 1][column:].startswith(("*,", "/,", "/)"))


def parts_without_effect(node):
    """Return the parts of a node that only serve type checkers or save memory."""
    match node:
        case ast.FunctionDef() | ast.AsyncFunctionDef():
            if "overload" in map(ast.unparse, node.decorator_list):
                return [node, *node.decorator_list]
            return [node.returns] if node.returns else []
        case ast.AnnAssign(annotation=ast.Name("TypeAlias")):
            return [node]
        case ast.arg() | ast.AnnAssign() if node.annotation:
            return [node.annotation]
        case ast.Assign([ast.Name(name)], ast.BinOp() | ast.Subscript()) if name[:2].istitle():
            return [node]  # a type alias
        case ast.Call(ast.Name("cast"), [annotation, _]):
            return [annotation]
        case ast.If(ast.Name("TYPE_CHECKING")):
            return [node.test, *node.body]
        case ast.keyword("slots" | "gc" | "total" | "covariant" | "contravariant", ast.Constant()):
            return [node]
    return []
