// Generates expressions, and prints what RE2/J does with them. This command has written cases.txt:
//
//     java -cp re2j-1.8.jar Cases.java 1 2000 > cases.txt
//
// The arguments are the seed and the number of random expressions. The first line has the names. Each other line has a digit for each
// name (1 if it matches) or "invalid", a space, and the expression.

import com.google.re2j.Pattern;
import com.google.re2j.PatternSyntaxException;
import java.io.PrintStream;
import java.util.Random;

public class Cases {
    static final String[] NAMES = "a b k s A K Z 0 7 . _ - aa ab aB a.b a-b a_0 aaa b7 -. abab".split(" ");
    static final String[] ATOMS = ("a a a a b b A k S 0 7 - _ . . \\. \\- \\w \\w \\W \\d \\D \\s \\S \\b \\B \\A \\z ^ $ { } ] "
        + "\\x61 \\x{62} \\141 \\0 \\55 \\pL \\PL \\p{Lu} \\p{^Ll} \\P{^N} \\p{Greek} \\Qa.\\E \\Q\\E \\< \\_ \u212a \u017f \u00fc "
        + "(?i) (?-i) (?s) (?m) (?U) (?i-s) (?) \\x{d800} # &").split(" ");
    static final String[] MEMBERS = ("a b K 0 - - . _ a-z A-Z 0-9 --9 Z-a \\w \\W \\d \\D \\S \\pL \\P{Lu} \\p{P} [:alpha:] [:^lower:] "
        + "[:punct:] [:word:] [ ] ^ && -- ~~ \\] \\- \\x2e \\142 \u017f \\x00-\\x{ff}").split(" ");
    static final String[] REPETITIONS = "* * + + ? ? *? +? ?? {2} {0} {1,} {0,2} {1,3}? {,2} {02} {2,1}".split(" ");
    static final String[] GROUPS = "( ( (?: (?i: (?-i: (?P<n> (?<m1>".split(" ");
    static final String[] FAULTS = ("( ) [ ] [^ [: :] { } {1001} {1 * + ? \\ \\1 \\8 \\Z \\C \\E \\Q \\e \\x \\x{ \\x{110000} \\x+1 \\u0061 "
        + "\\p \\p{ \\p{Alpha} \\b{start} (?x) (?u) (?-) (?i-) (?= (?<= (?P<> (?P=n) | -").split(" ");
    static final String[] CLASSES = ("Any L Lu Ll Lt Lm Lo M Mn N Nd Nl No P Pc Pd Po Ps S Sk Sm Z Zs C Cc Cs Cn Latin Common Greek "
        + "Inherited Han Unknown latin").split(" ");
    static Random random;
    static PrintStream out;

    static String any(String[] all) {
        return all[random.nextInt(all.length)];
    }

    static String expression(int depth) {
        StringBuilder text = new StringBuilder();
        for (int parts = 1 + random.nextInt(3); parts > 0; parts--) {
            int kind = random.nextInt(20);
            if (kind < 5) {
                text.append(random.nextInt(4) == 0 ? "[^" : "[");
                for (int members = 1 + random.nextInt(4); members > 0; members--) text.append(any(MEMBERS));
                text.append("]");
            } else if (kind < 8 && depth < 3) {
                text.append(any(GROUPS)).append(expression(depth + 1)).append(")");
            } else {
                text.append(any(kind == 19 ? FAULTS : ATOMS));
            }
            if (random.nextInt(5) < 2) text.append(any(REPETITIONS));
            if (random.nextInt(5) == 0) text.append("|");
        }
        return text.toString();
    }

    static void print(String expression) {
        // RE2/J's table of the other cases of this class lacks most letters.
        if (expression.contains("(?i") && expression.contains("Ll")) return;
        // RE2/J does not return from such wide ranges if case is ignored.
        if (expression.contains("(?i") && expression.matches(".*\\[.*-(\u212a|\\\\x\\{d800).*")) return;
        StringBuilder results = new StringBuilder();
        try {
            Pattern pattern = Pattern.compile(expression);
            for (String name : NAMES) results.append(pattern.matcher(name).matches() ? 1 : 0);
        } catch (PatternSyntaxException invalid) {
            results.append("invalid");
        }
        out.println(results + " " + expression);
    }

    public static void main(String[] arguments) throws Exception {
        random = new Random(Long.parseLong(arguments[0]));
        out = new PrintStream(System.out, false, "UTF-8");
        out.println(String.join(" ", NAMES));
        for (String name : CLASSES) {
            print("\\p{" + name + "}");
            print("(?i)\\P{" + name + "}");
        }
        for (int left = Integer.parseInt(arguments[1]); left > 0; left--) print(expression(0));
        out.flush();
    }
}
