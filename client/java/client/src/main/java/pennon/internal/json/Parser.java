package pennon.internal.json;

import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** Reads one JSON value (RFC 8259) from UTF-8. Callers bound the size of the input. */
final class Parser {
  /** Parsing a number takes quadratic time. */
  private static final int NUMBER_BYTES_MAX = 1_000;

  private final byte[] input;
  private final Map<String, Json.Converter> converters;
  private int at;

  Parser(byte[] input, Map<String, Json.Converter> converters) {
    this.input = input;
    this.converters = converters;
  }

  Object document() {
    Object value = value(0, null);
    skipSpace();
    if (at < input.length) {
      throw invalid("unexpected text after the value");
    }
    return value;
  }

  /** The converter applies if the value is a list. It can be null. */
  private Object value(int depth, Json.Converter converter) {
    if (depth > Json.DEPTH_MAX) {
      throw invalid("too deeply nested");
    }
    skipSpace();
    return switch (peek()) {
      case '{' -> object(depth);
      case '[' -> list(depth, converter);
      case '"' -> text();
      case 't' -> word("true", true);
      case 'f' -> word("false", false);
      case 'n' -> word("null", null);
      default -> number();
    };
  }

  private Map<String, Object> object(int depth) {
    Map<String, Object> fields = new LinkedHashMap<>();
    expect('{');
    if (!takeToken('}')) {
      do {
        String name = text();
        expect(':');
        fields.put(name, value(depth + 1, depth == 0 ? converters.get(name) : null));
      } while (takeToken(','));
      expect('}');
    }
    return Collections.unmodifiableMap(fields);
  }

  private List<Object> list(int depth, Json.Converter converter) {
    List<Object> items = new ArrayList<>();
    expect('[');
    if (!takeToken(']')) {
      do {
        skipSpace();
        int start = at;
        Object item = value(depth + 1, null);
        items.add(
            converter == null
                ? item
                : converter.convert(item, Arrays.copyOfRange(input, start, at)));
      } while (takeToken(','));
      expect(']');
    }
    return Collections.unmodifiableList(items);
  }

  private String text() {
    expect('"');
    String first = unescaped();
    if (take('"')) {
      return first;
    }
    StringBuilder text = new StringBuilder(first);
    while (take('\\')) {
      text.append(escaped()).append(unescaped());
    }
    if (!take('"')) {
      throw invalid("expected the end of the string");
    }
    return text.toString();
  }

  /** Reads up to a quote, a backslash or a control character. */
  private String unescaped() {
    int start = at;
    int bits = 0;
    for (int next = peek(); next >= ' ' && next != '"' && next != '\\'; next = peek()) {
      bits |= next;
      at++;
    }
    if (bits < 0x80) {
      return new String(input, start, at - start, StandardCharsets.ISO_8859_1);
    }
    try {
      ByteBuffer bytes = ByteBuffer.wrap(input, start, at - start);
      return StandardCharsets.UTF_8.newDecoder().decode(bytes).toString();
    } catch (CharacterCodingException e) {
      throw invalid("invalid UTF-8");
    }
  }

  private char escaped() {
    if (take('u')) {
      int code = 0;
      for (int end = at + 4; at < end; at++) {
        if (!HexFormat.isHexDigit(peek())) {
          throw invalid("expected a hexadecimal digit");
        }
        code = code * 16 + HexFormat.fromHexDigit(peek());
      }
      return (char) code;
    }
    int index = "\"\\/bfnrt".indexOf(peek());
    if (index < 0) {
      throw invalid("unknown escape");
    }
    at++;
    return "\"\\/\b\f\n\r\t".charAt(index);
  }

  private Object number() {
    int start = at;
    take('-');
    if (!take('0')) {
      digits();
    }
    int integerEnd = at;
    if (take('.')) {
      digits();
    }
    if (take('e') || take('E')) {
      if (!take('+')) {
        take('-');
      }
      digits();
    }
    if (at - start > NUMBER_BYTES_MAX) {
      throw invalid("number too long");
    }
    String text = new String(input, start, at - start, StandardCharsets.ISO_8859_1);
    if (at == integerEnd) {
      BigInteger integer = new BigInteger(text);
      return integer.bitLength() < 64 ? (Object) integer.longValue() : integer;
    }
    double number = Double.parseDouble(text);
    if (!Double.isFinite(number)) {
      throw invalid("number out of range");
    }
    return number;
  }

  private void digits() {
    int start = at;
    while (peek() >= '0' && peek() <= '9') {
      at++;
    }
    if (at == start) {
      throw invalid(at == input.length ? "unexpected end of input" : "unexpected character");
    }
  }

  private Object word(String word, Object value) {
    for (int index = 0; index < word.length(); index++) {
      if (!take(word.charAt(index))) {
        throw invalid("expected " + word);
      }
    }
    return value;
  }

  private void expect(char token) {
    if (!takeToken(token)) {
      throw invalid("expected '" + token + "'");
    }
  }

  private boolean takeToken(char token) {
    skipSpace();
    return take(token);
  }

  private boolean take(char expected) {
    if (peek() != expected) {
      return false;
    }
    at++;
    return true;
  }

  private void skipSpace() {
    while (peek() == ' ' || peek() == '\n' || peek() == '\r' || peek() == '\t') {
      at++;
    }
  }

  /** -1 at the end. */
  private int peek() {
    return at < input.length ? input[at] & 0xff : -1;
  }

  private InvalidDataException invalid(String why) {
    return new InvalidDataException("invalid JSON: " + why + " at byte " + at);
  }
}
