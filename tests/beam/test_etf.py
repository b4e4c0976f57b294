"""The external term format, against Elixir and against bytes that are no term."""

import base64
import random
import sys
from struct import pack

import pytest
from msgspec.structs import replace

from otpy.beam._machines import etf
from otpy.beam._machines.etf import (
    MAX_BITS,
    TEXT_STEP,
    BadTerm,
    Codec,
    LocalNode,
    MapPairs,
    decode,
    encode,
)
from otpy.terms.atom import Atom, to_bytes
from otpy.terms.errors import NotSendable
from otpy.terms.pid import Creation, Pid, Ref
from tests.beam.programs import elixir
from tests.beam.samples import FUN, SAMPLES

TERMS = """[1, -1, 255, 256, 300, -300, -2_147_483_648, 2_147_483_648, 1_000_000_000_000, 3.5, -0.0,
 :ok, :"héllo", :"", true, false, nil, :undefined, "text", "", <<255, 0>>, 'abc', [], [300],
 [1, 2 | 3], [300, :a], {}, {:ok, 1}, %{}, %{"b" => [1], :a => 1}, self(), make_ref(),
 :erlang.alias(), fn x -> x end, &Enum.map/2, <<5::3>>, <<1, 2::7>>,
 ~D[2024-01-01], hd(Port.list()),
 (x = [1]; fn y -> {x, y, self()} end),
 List.to_tuple(Enum.to_list(1..300)), Enum.to_list(1..70_000), %{[1] => 2}, %{%{a: 1} => 2},
 %{{[1 | 2], "a"} => 2}, %{1 => 1, 1.0 => 2}, %{:a => 1, "a" => 2}, %{[1] => 1, {1} => 2},
 Enum.reduce(1..2000, 1, &*/2), -Enum.reduce(1..100, 1, &*/2),
 String.to_atom(String.duplicate("é", 255)), Enum.reduce(1..250, [], fn _, x -> [x] end)]"""


def refused(data):
    """Tell whether bytes are refused as they should be: only ever with ``BadTerm``."""
    try:
        decode(data)
    except BadTerm:
        return True
    return False


def test_etf_01_every_term_comes_back_identical_from_elixir():
    shown = elixir(
        f"for t <- {TERMS}, do: IO.puts(Base.encode64(:erlang.term_to_binary(t, minor_version: 2)))"
    ).split()
    assert len(shown) == 52
    pairs = [
        f"{sent},{base64.b64encode(encode(decode(base64.b64decode(sent)))).decode()}"
        for sent in shown
    ]
    code = """for pair <- String.split(IO.read(:stdio, :all)) do
      [a, b] = for x <- String.split(pair, ","), do: :erlang.binary_to_term(Base.decode64!(x))
      IO.puts(a === b)
    end"""
    assert elixir(code, "\n".join(pairs)).split() == ["true"] * len(shown)


def test_etf_01_values_that_python_has_arrive_as_those():
    term = b"\x83h\x06w\x04truew\x05falsew\x03nilw\x09undefineda\x01F" + pack(">d", 1.5)
    assert decode(term) == (True, False, None, "undefined", 1, 1.5)
    assert [type(part) for part in decode(term)] == [bool, bool, type(None), Atom, int, float]
    assert decode(b"\x83k\x00\x03abc") == [97, 98, 99]
    assert decode(b"\x83l\0\0\0\1a\1k\0\1\2") == [1, 2]


def test_etf_01_terms_that_follow_each_other_are_decoded_one_by_one():
    data = encode((2, Atom(""))) + encode("payload")
    codec = Codec()
    control, end = codec.decode_at(data, 0)
    assert control == (2, "")
    assert codec.decode_at(data, end) == ("payload", len(data))
    with pytest.raises(BadTerm, match="9 bytes after the term"):
        codec.decode(encode(1) + b"123456789")


def test_etf_01_pids_and_references_of_this_node_are_those_of_otpy():
    made = 1_700_000_000_000, "inside", 77
    codec = Codec(LocalNode(Creation(*made), "py@127.0.0.1", 5))
    other = Codec()  # of a node that knows this one by the mesh of otpy
    other.peers = {"py@127.0.0.1": Creation(made[0], "py@127.0.0.1", made[2])}
    terms = set()
    for owner in (0, 7, (1 << 28) - 1, 1 << 28, 9 << 28 | 7, (1 << 36) - 1):
        identifiers = [Pid(*made, owner), *(Ref(*made, n, owner) for n in (3, (1 << 54) - 1))]
        data = codec.encode(identifiers)
        terms.add(data)
        assert codec.decode(data) == identifiers
        outside = decode(data)
        assert {(one.node, one.bits & 0xFFFFFF) for one in outside} == {("py@127.0.0.1", 5)}
        assert codec.decode(encode(outside)) == identifiers
        assert Codec(codec.local).decode(data) == identifiers  # without what was remembered
        sent_on = [replace(one, node="py@127.0.0.1") for one in identifiers]
        assert codec.decode(other.encode(sent_on)) == identifiers
        assert other.decode(other.encode(sent_on)) == sent_on
    assert len(terms) == 6
    earlier = Codec(LocalNode(Creation(*made), "py@127.0.0.1", 4)).encode(Pid(*made, 3))
    assert codec.decode(earlier) == Pid(0, "py@127.0.0.1", 4, 3)
    with pytest.raises(NotSendable, match="the number of a process"):
        codec.encode(Pid(*made, 1 << 36))


def test_dist_03_pids_and_references_have_the_size_that_otp_23_accepts():
    made = 1_700_000_000_000, "inside", 77
    codec = Codec(LocalNode(Creation(*made), "n", 5))
    last = (1 << 28) - 1
    pid = codec.encode(Pid(*made, last))
    assert pid == b"\x83Xw\x01n" + pack(">III", (1 << 15) - 1, (1 << 13) - 1, 5)
    ref = codec.encode(Ref(*made, (1 << 54) - 1, last))
    words = pack(">IIII", 5, (1 << 18) - 1, (1 << 32) - 1, (1 << 32) - 1)
    assert ref == b"\x83Z\0\x03w\x01n" + words
    port = codec.encode(etf.Port(Atom("n"), last, 5))
    assert port == b"\x83Yw\x01n" + pack(">II", last, 5)


def test_etf_02_mutated_terms_raise_bad_term_only():
    chance, found = random.Random(1), 0
    samples = [*SAMPLES, FUN]
    assert not any(map(refused, samples))
    for _ in range(20_000):
        data = bytearray(chance.choice(samples)[:400])
        for _ in range(chance.randint(1, 4)):
            data[chance.randrange(len(data))] = chance.randrange(256)
        found += refused(bytes(data[: chance.randint(1, len(data))]))
    assert found > 10_000


def test_etf_02_what_was_decoded_can_be_sent_on():
    chance, sent = random.Random(2), 0
    for _ in range(10_000):
        data = bytearray(chance.choice([*SAMPLES, FUN]))
        data[chance.randrange(1, len(data))] = chance.randrange(256)
        try:
            value = decode(bytes(data))
        except BadTerm:
            continue
        assert repr(decode(encode(value))) == repr(value)
        sent += 1
    assert sent > 1_000


def test_etf_02_every_cut_is_refused():
    for data in (*SAMPLES, FUN):
        assert all(refused(data[:end]) for end in range(len(data)))


@pytest.mark.parametrize("rest", [b"", b"\1", b"\0\0\0\1", b"\0\1"])
def test_etf_02_every_tag_nested_20000_deep_is_refused(rest):
    for tag in range(256):
        deep = b"\x83" + (bytes((tag,)) + rest) * 20_000
        assert refused(deep)


def test_etf_02_lengths_are_checked_before_memory_is_allocated():
    for head in (
        b"m\xff\xff\xff\xff",
        b"l\xff\xff\xff\xff",
        b"t\x7f\xff\xff\xff",
        b"i\xff\xff\xff\xff",
    ):
        with pytest.raises(BadTerm):
            decode(b"\x83" + head + b"j" * 100)


def test_etf_02_the_decoder_takes_256_levels_and_no_more():
    def nested(levels):
        return b"\x83" + b"h\1" * levels + b"j"

    assert decode(nested(256))
    with pytest.raises(BadTerm, match="deeper than 256"):
        decode(nested(257))


def test_etf_02_a_full_stack_is_a_bad_term_too():
    def deeper(left):
        return deeper(left - 1) if left else refused(b"\x83" + b"h\1" * 200 + b"j")

    depth = len(_frames())
    assert deeper(sys.getrecursionlimit() - depth - 60)


def _frames():
    frames, frame = [], sys._getframe()
    while frame:
        frames.append(frame)
        frame = frame.f_back
    return frames


def test_etf_03_a_fun_stays_opaque():
    fun = decode(FUN)
    assert type(fun) is etf.Fun
    assert not callable(fun)
    assert encode(fun) == FUN
    assert not callable(decode(encode(etf.ExternalFun(Atom("os"), Atom("system"), 1))))


@pytest.mark.parametrize(
    ("value", "told"),
    [
        (float("nan"), "message: nan is not a float"),
        ([1, float("-inf")], r"message\[1\]: -inf is not a float"),
        ({"a": (Atom("x" * 256),)}, r"message\['a'\]\[0\]: an atom of 256 characters"),
        (Atom("\ud800"), "message: the atom .* is not valid Unicode"),
        (["\ud800"], r"message\[0\]: the str .* is not valid Unicode"),
        (etf.Port(Atom("a@b"), -1, 2), "message: a value out of range"),
        (Pid(0, "a@b", 1, 1 << 64), "message: a value out of range"),
    ],
)
def test_etf_04_the_encoder_refuses_what_a_beam_refuses(value, told):
    with pytest.raises(NotSendable, match=told):
        encode(value)


@pytest.mark.parametrize(
    "data",
    [
        b"F" + pack(">d", float("nan")),
        b"F" + pack(">d", float("inf")),
        b"w\2\xff\xfe",
        b"\1",
        b"t\0\0\0\2a\1a\1a\1a\2",
        b"t\0\0\0\2k\0\1\1a\1k\0\1\1a\2",
        b"m\0\0\1\0x",
        b"v\1\0" + b"a" * 256,
        b"M\0\0\0\1\0x",
    ],
)
def test_etf_04_the_decoder_refuses_it_as_well_because_it_may_be_sent_on(data):
    assert refused(b"\x83" + data)


def test_etf_04_a_circle_is_refused():
    circle = [1]
    circle.append(circle)
    with pytest.raises(NotSendable, match="deeper than 256, or in a circle"):
        encode(circle)


def test_etf_05_keys_that_are_the_same_binary_are_refused():
    for value in ({b"a": 1, "a": 2}, {(b"a",): 1, ("a",): 2}, {"\udcc3\udca9": 1, "é": 2}):
        with pytest.raises(NotSendable, match="the map has this key twice"):
            encode(value)
    assert decode(encode({b"a": 1, "b": 2})) == {"a": 1, "b": 2}


def test_etf_06_a_map_whose_keys_are_equal_in_python_only_arrives_as_pairs():
    data = b"\x83t\0\0\0\2w\1aa\1m\0\0\0\1aa\2"
    pairs = decode(data)
    assert type(pairs) is MapPairs
    assert [(type(key), value) for key, value in pairs] == [(Atom, 1), (str, 2)]
    assert encode(pairs) in (data, b"\x83t\0\0\0\2m\0\0\0\1aa\2w\1aa\1")


def test_etf_07_each_integer_passes_that_a_beam_accepts():
    for large in (10**20_000, (1 << MAX_BITS) - 1):
        assert decode(encode([large, -large])) == [large, -large]
    with pytest.raises(NotSendable, match=r"message\[0\]: an int of 4194241 bits"):
        encode([1 << MAX_BITS])
    with pytest.raises(NotSendable):  # the text of the error shows such a number, too
        encode({large: {1, 2}})


def test_etf_08_atoms_in_latin_1_are_read_and_never_written():
    for data in (b"\x83d\0\2h\xe9", b"\x83s\2h\xe9"):
        assert decode(data) == "hé"
        assert encode(decode(data)) == b"\x83w\3h\xc3\xa9"


def test_bsec_07_a_node_sends_at_most_10000_different_atoms():
    codec = Codec()
    for number in range(10_000):
        codec.encode((Atom(f"a{number}"), Atom("a0")))
    with pytest.raises(NotSendable, match=r"message\[0\]: the atom Atom\('one_more'\)"):
        codec.encode([Atom("one_more")])
    assert codec.encode(Atom("a7"))
    assert codec.encode(Pid(0, "a_new_node@127.0.0.1", 1, 1))
    assert codec.encode("one_more")


def test_bsec_08_incoming_atoms_fill_no_table():
    codec = Codec()
    atoms = [codec.decode(encode(Atom(f"a{number}"))) for number in range(5_000)]
    again = [codec.decode(encode(Atom(f"a{number}"))) for number in range(5_000)]
    assert atoms == again
    assert sum(one is other for one, other in zip(atoms, again, strict=True)) == 4_096


def test_bmap_04_a_binary_is_always_a_str():
    text = decode(encode(b"\xff\0\x80"))
    assert type(text) is str
    assert to_bytes(text) == b"\xff\0\x80"
    assert encode(text) == encode(b"\xff\0\x80")


def test_bmap_04_a_long_binary_keeps_its_bytes():
    data = random.Random(1).randbytes(100_000) + "é".encode()
    assert to_bytes(decode(encode(data))) == data
    assert encode(decode(encode(data))) == encode(data)
    text = "é" * 100_000
    assert decode(encode(text)) == text


def test_a_float_of_otp_24_may_come_as_text():
    def term(text):
        return b"\x83c" + text.ljust(31, b"\0")

    assert Codec().decode(term(b"1.50000000000000000000e+00")) == 1.5
    for text in (b"nan", b"inf", b"1_0", b"", b"\xff"):
        with pytest.raises(BadTerm):
            Codec().decode(term(text))


def test_a_long_text_is_encoded_in_steps_with_the_same_result():
    text = "aé€\U0001f600\udcff" * (TEXT_STEP // 2)
    data = to_bytes(text)
    assert encode(["a", text, 5]) == (
        b"\x83l\0\0\0\3m\0\0\0\1am" + len(data).to_bytes(4, "big") + data + b"a\5j"
    )
    with pytest.raises(NotSendable, match="not valid Unicode"):
        encode("a" * TEXT_STEP + "\ud800")
