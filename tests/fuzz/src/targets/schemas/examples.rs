//! Valid schemas and records of each format, with most of its features.

use chronik_schema::Format;

pub struct Examples {
    /// The name and the text of the one reference.
    pub reference: (&'static str, &'static str),
    /// Each with a record in JSON.
    pub schemas: &'static [(&'static str, &'static str)],
    pub words: &'static [&'static [u8]],
}

pub fn of(format: Format) -> &'static Examples {
    match format {
        Format::Avro => &AVRO,
        Format::Protobuf => &PROTOBUF,
        Format::Json => &JSON,
    }
}

#[rustfmt::skip]
static AVRO: Examples = Examples {
    reference: ("s.Size", r#"{"type":"enum","name":"s.Size","symbols":["S","M"],"default":"S"}"#),
    schemas: &[
        (
            r#"{"type":"record","name":"Order","namespace":"s","doc":"a","fields":[{"name":"id","type":"long","aliases":["no"]},
{"name":"size","type":"Size","default":"M"},{"name":"next","type":["null","Order"],"default":null},
{"name":"tags","type":{"type":"map","values":{"type":"array","items":["string","double","null"]}},"order":"ignore"}]}"#,
            r#"{"id":-5,"size":"S","next":{"id":1,"size":"M","next":null,"tags":{}},"tags":{"a":["b",1.5,null]}}"#,
        ),
        (
            r#"{"type":"record","name":"L","fields":[{"name":"d","type":{"type":"int","logicalType":"date"}},
{"name":"t","type":{"type":"long","logicalType":"timestamp-micros"}},{"name":"c","type":{"type":"int","logicalType":"time-millis"}},
{"name":"p","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
{"name":"f","type":{"type":"fixed","name":"F","size":2,"logicalType":"decimal","precision":4}}]}"#,
            r#"{"d":"2024-02-29","t":"2024-02-29T12:00:00.000001Z","c":"01:02:03.004","p":-19.99,"f":12}"#,
        ),
        (
            r#"{"type":"array","items":["int","long","float","boolean","bytes","string",{"type":"fixed","name":"F","size":1},
{"type":"record","name":"E","fields":[]},{"type":"map","values":"null"},{"type":"array","items":"E"},"s.Size"]}"#,
            r#"[1,5000000000,true,{"string":"a"},{"F":"b"},{"E":{}},[{},{}]]"#,
        ),
        (r#"{"type":"string","avro.java.string":"String","x":[1.5e3]}"#, r#""ä""#),
    ],
    words: &[
        b"\"null\",", b"\"int\"", b"\"long\"", b"\"bytes\"", b"\"float\"", b"\"Order\"", b"\"default\":{},", b"\"default\":[],",
        b"\"default\":1e9,", b"\"namespace\":\"\",", b"\"namespace\":\"t\",", b"\"aliases\":[\"t.L\"],", b"\"type\":\"error\",",
        b"\"logicalType\":\"uuid\",", b"\"scale\":9,", b"{\"name\":\"n\",\"type\":\"null\"},", b"\"NaN\"", b"/**/", b"\\u0000",
    ],
};

#[rustfmt::skip]
static PROTOBUF: Examples = Examples {
    reference: ("size.proto", "syntax = \"proto3\"; package s; enum Size { S = 0; M = 1; }"),
    schemas: &[
        (
            r#"syntax = "proto3"; package s; import "size.proto"; option java_package = "a";
message Order { sint64 id = 1; Size size = 2; optional Order next = 3; map<string, Line> lines = 4; repeated fixed32 codes = 5;
oneof pay { string card = 6 [json_name = "c"]; bytes token = 7; } reserved 9 to 11; message Line { double sum = 1; bool is_new = 2; } }
message Empty {} service Shop { rpc Get(Empty) returns (stream Order); }"#,
            r#"{"id":"-5","size":"M","next":{"token":"AQI="},"lines":{"a":{"sum":1.5,"isNew":true}},"codes":[1,2],"c":"ä"}"#,
        ),
        (
            r#"syntax = "proto2"; import "google/protobuf/descriptor.proto";
message A { required int32 a = 1 [default = -1, (x) = "y"]; repeated float f = 2 [packed = true]; optional E e = 3;
repeated group G = 4 { optional uint64 u = 1; } extensions 100 to max; enum E { option allow_alias = true; X = 1; Y = 1; } }
extend A { optional string s = 100; } extend google.protobuf.FieldOptions { optional string x = 5000; }"#,
            r#"{"a":1,"f":[0.5,"NaN"],"e":"X","g":[{"u":"7"}]}"#,
        ),
        (
            r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/protobuf/duration.proto";
import "google/protobuf/struct.proto"; import "google/protobuf/wrappers.proto"; import "google/protobuf/field_mask.proto";
import "google/protobuf/any.proto"; import "confluent/meta.proto";
message W { google.protobuf.Timestamp t = 1 [(confluent.field_meta) = { tags: ["a"] }]; google.protobuf.Duration d = 2;
google.protobuf.Value v = 3; google.protobuf.Int64Value i = 4; google.protobuf.FieldMask m = 5; google.protobuf.Any any = 6; }"#,
            r#"{"t":"2024-02-29T12:00:00.001Z","d":"-1.5s","v":{"a":[1,null,"b"]},"i":"3","m":"a.bC","any":{"@type":"t/W","i":"1"}}"#,
        ),
        (
            r#"edition = "2023"; option features.field_presence = IMPLICIT;
message N { N n = 1 [features.message_encoding = DELIMITED]; map<int32, bool> m = 2; repeated sfixed64 r = 3; }"#,
            r#"{"n":{"n":{}},"m":{"-1":true},"r":["1"]}"#,
        ),
    ],
    words: &[
        b"optional ", b"repeated ", b"required ", b"message M {", b"}", b"enum F { Z = 0; }", b"oneof o { int32 z = 20; }", b".s.",
        b"map<bool, Order> q = 21;", b"string y = 22;", b"option (o).p = { q: 1 };", b"[deprecated = true]", b"reserved \"r\";",
        b"import public \"size.proto\";", b"\\x00", b"0x1f", b"-inf", b"/*", b"//", b"null",
    ],
};

#[rustfmt::skip]
static JSON: Examples = Examples {
    reference: ("size.json", r#"{"$id":"urn:size","enum":["S","M",1.5,{"a":[]}]}"#),
    schemas: &[
        (
            r##"{"title":"Order","type":"object","properties":{"id":{"type":"integer","minimum":1,"multipleOf":2},
"size":{"$ref":"size.json"},"next":{"oneOf":[{"type":"null"},{"$ref":"#"}]}},"patternProperties":{"^x-":{"maxLength":3}},
"required":["id"],"additionalProperties":false,"dependencies":{"size":["id"],"next":{"minProperties":2}}}"##,
            r#"{"id":2,"size":"S","next":{"id":4e0,"next":null},"x-a":"ä"}"#,
        ),
        (
            r##"{"$schema":"https://json-schema.org/draft/2020-12/schema","$dynamicAnchor":"n","prefixItems":[{"$ref":"a"}],
"contains":{"const":1},"maxContains":2,"uniqueItems":true,"unevaluatedItems":{"anyOf":[{"$dynamicRef":"#n"},false]},
"$defs":{"a":{"$id":"a","$dynamicAnchor":"n","if":{"required":["k"]},"then":{"properties":{"k":true}},
"propertyNames":{"not":{"const":""}},"unevaluatedProperties":false}}}"##,
            r#"[{"k":0},1,[{},1]]"#,
        ),
        (
            r#"{"items":[{"pattern":"^(?=.*\\d)(a|b+?)\\1[^\\s-z]{1,3}(?<!x)$"},{"pattern":"(?i)\\b\\p{L}*(?:é|)+"}],
"additionalItems":{"exclusiveMaximum":1e2,"allOf":[{"multipleOf":0.01}]}}"#,
            r#"["aa1","Ab",99.99]"#,
        ),
    ],
    words: &[
        b"{\"$ref\":\"#\"},", b"\"$ref\":\"#/$defs/a\",", b"\"$id\":\"../b\",", b"\"anyOf\":[{},{}],", b"\"not\":{},", b"true",
        b"\"type\":\"string\",", b"\"default\":0,", b"\"enum\":[1],", b"\"maxItems\":1,", b"\"items\":false,", b"e-99", b"null,",
        b"(", b")*", b"{99}", b"(?<=", b"\\\\ud83d", b"|",
    ],
};
