package pennon.internal.eval;

import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import pennon.internal.json.Fields;
import pennon.internal.operators.Lowercase;
import pennon.internal.operators.Match;
import pennon.internal.operators.Numbers;
import pennon.internal.operators.Operator;
import pennon.internal.usage.Result;

/** One condition of a rule. */
abstract class Clause {
  private static final Set<String> EXISTS_FIELDS = Set.of("attribute", "op", "negate");
  private static final Set<String> SEGMENT_FIELDS = Set.of("op", "values", "negate");
  private static final Set<String> FIELDS =
      Set.of(
          "attribute",
          "op",
          "values",
          "negate",
          "ignore_case",
          "lenient",
          "inclusive",
          "if_missing",
          "whole_items",
          "automata",
          "no_clock");

  final boolean negate;

  private Clause(Fields clause) {
    negate = clause.option("negate");
  }

  abstract boolean holds(Evaluation evaluation);

  static boolean allHold(Clause[] clauses, Evaluation evaluation) {
    for (Clause clause : clauses) {
      if (!clause.holds(evaluation)) {
        return false;
      }
    }
    return true;
  }

  static Clause[] readAll(Fields rule, List<StateKey> uses) {
    List<Clause> clauses = new ArrayList<>();
    for (Fields clause : rule.objects("when")) {
      clauses.add(
          switch (clause.text("op")) {
            case "exists" -> new Exists(clause.only(EXISTS_FIELDS));
            case "in_segment" -> new InSegments(clause.only(SEGMENT_FIELDS), uses);
            default -> new Compare(clause.only(FIELDS));
          });
    }
    return clauses.toArray(new Clause[0]);
  }

  private static final class Exists extends Clause {
    private final Operand operand;

    Exists(Fields clause) {
      super(clause);
      operand = new Operand(clause.text("attribute"));
    }

    @Override
    boolean holds(Evaluation evaluation) {
      return (operand.of(evaluation.subject) != null) != negate;
    }
  }

  private static final class InSegments extends Clause {
    private final String[] segments;

    InSegments(Fields clause, List<StateKey> uses) {
      super(clause);
      segments = clause.texts("values").toArray(new String[0]);
      for (String segment : segments) {
        uses.add(new StateKey(StateKey.SEGMENT, segment));
      }
    }

    @Override
    boolean holds(Evaluation evaluation) {
      boolean isDecided = true;
      for (String segment : segments) {
        Boolean isMember = evaluation.isInSegment(segment);
        if (isMember == null) {
          isDecided = false;
        } else if (isMember) {
          return !negate;
        }
      }
      return isDecided && negate;
    }
  }

  private static final class Compare extends Clause {
    private static final int NUMBER_TEXT_MAX = 64;

    private final Operand operand;
    private final Operator operator;
    private final Operator itemOperator;
    private final boolean lowercase;
    private final boolean lenient;
    private final boolean ifMissing;
    private final boolean isOnClock;

    /** Whether no value has the wrong type. */
    private final boolean takesAll;

    Compare(Fields clause) {
      super(clause);
      String attribute = clause.text("attribute");
      String op = clause.text("op");
      operand = new Operand(attribute);
      operator = Operator.of(clause);
      itemOperator =
          clause.option("whole_items") && op.equals("contains")
              ? Operator.in(clause.list("values"))
              : operator;
      // Pattern tables include the effect of ignore_case.
      lowercase = clause.option("ignore_case") && !op.equals("matches");
      lenient = clause.option("lenient");
      ifMissing = clause.option("if_missing");
      isOnClock = !clause.option("no_clock") && attribute.equals("$now");
      takesAll = lenient || isOnClock || clause.list("values").isEmpty();
    }

    @Override
    boolean holds(Evaluation evaluation) {
      Object value = operand.of(evaluation.subject);
      if (value == null) {
        if (!isOnClock) {
          if (!ifMissing) {
            evaluation.note(Result.MISSING_ATTRIBUTE, operand);
          }
          return ifMissing;
        }
        value = evaluation.nowMillis();
      }
      Match match =
          value instanceof Object[] items ? compareItems(items) : compare(operator, value);
      if (match == Match.INCOMPARABLE && !takesAll) {
        evaluation.note(Result.WRONG_ATTRIBUTE_TYPE, operand);
      }
      return (match == Match.YES) != negate;
    }

    private Match compareItems(Object[] items) {
      boolean isComparable = items.length == 0;
      for (Object item : items) {
        Match match = compare(itemOperator, item);
        if (match == Match.YES) {
          return match;
        }
        isComparable |= match == Match.NO;
      }
      return isComparable ? Match.NO : Match.INCOMPARABLE;
    }

    private Match compare(Operator with, Object value) {
      if (value instanceof String text) {
        return compareText(with, text);
      }
      Match match =
          value instanceof Boolean bool
              ? with.compare(bool)
              : with.compare(((Number) value).doubleValue());
      if (match == Match.YES || !lenient) {
        return match;
      }
      String text = value instanceof Double number ? Numbers.plain(number) : value.toString();
      return text.length() <= NUMBER_TEXT_MAX ? compareText(with, text) : Match.NO;
    }

    private Match compareText(Operator with, String given) {
      String text = lowercase ? Lowercase.of(given) : given;
      return lenient ? with.compareLeniently(text) : with.compare(text);
    }
  }
}
