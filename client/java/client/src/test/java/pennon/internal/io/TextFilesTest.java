package pennon.internal.io;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.util.HexFormat;
import org.junit.jupiter.api.Test;
import pennon.Kit;
import pennon.internal.json.Fields;

class TextFilesTest {
  @Test
  void onlyTheByteOrderMarkChoosesTheEncoding() throws IOException {
    for (Fields one : Kit.read(Kit.CONFORMANCE.resolve("text-files.json")).objects("cases")) {
      byte[] bytes = HexFormat.of().parseHex(one.text("hex"));
      String why = one.text("why");
      if (one.textOrNull("text") == null) {
        IOException error = assertThrows(IOException.class, () -> TextFiles.decode(bytes), why);
        assertTrue(error.getMessage().contains("save it as UTF-8"), why);
      } else {
        assertEquals(one.text("text"), TextFiles.decode(bytes), why);
      }
    }
  }
}
