package pennon.internal.io;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.http.HttpHeaders;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import pennon.Kit;
import pennon.internal.json.Fields;

/** Replays refusals.json of the conformance kit. */
class HttpTest {
  @Test
  void refusals() {
    for (Fields one : Kit.read(Kit.CONFORMANCE.resolve("refusals.json")).objects("cases")) {
      Map<String, List<String>> lists = new HashMap<>();
      Map<?, ?> given = one.object("headers").map();
      given.forEach((name, text) -> lists.put((String) name, List.of((String) text)));
      HttpHeaders headers = HttpHeaders.of(lists, (name, text) -> true);
      byte[] body = one.text("body").getBytes(StandardCharsets.UTF_8);
      String message = Http.explanation((int) one.count("status"), headers, body);
      assertTrue(message.contains(one.text("says")), message);
      assertEquals(one.bool("from_node"), !message.contains("proxy"), message);
    }
  }
}
